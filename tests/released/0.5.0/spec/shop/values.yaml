color: blue
password: default
