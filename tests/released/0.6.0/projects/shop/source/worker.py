import time
from database import query
from settings import VERSION

print("Worker", VERSION, "found", len(query("select name from orders")), "orders")
time.sleep(1e6)
