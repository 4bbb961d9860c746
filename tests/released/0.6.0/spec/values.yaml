password: made for this
