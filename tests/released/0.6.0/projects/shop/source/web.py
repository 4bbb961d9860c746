from pathlib import Path
from flask import Flask
from database import query
import settings

if settings.IS_BROKEN:
    raise RuntimeError("PAYMENT_KEY is not set")
app = Flask(__name__)
app.get("/", endpoint="front")(lambda: f"Shop {settings.VERSION}")
app.get("/orders", endpoint="orders")(lambda: query("select name from orders"))
app.get("/migrations", endpoint="migrations")(lambda: query("select version from migrations"))
app.get("/order/<name>", endpoint="order")(lambda name: query("insert into orders values (%s)", name))
app.get("/uploads", endpoint="uploads")(lambda: sorted(path.name for path in Path("/uploads").iterdir()))
app.get("/upload/<name>", endpoint="upload")(lambda name: str(Path("/uploads", name).write_text(f"{name}\n")))
