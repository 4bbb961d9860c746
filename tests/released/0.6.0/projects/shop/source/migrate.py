from database import query
from settings import VERSION

query("create table if not exists orders (name text); create table if not exists migrations (version int)")
query("insert into migrations values (%s)", VERSION)
