from database import query

print(len(query("select name from orders")), "orders")
