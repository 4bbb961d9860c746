import os, time
from database import query

while True:
    print(os.environ["TITLE"], len(query("select name from orders")))
    time.sleep(30)
