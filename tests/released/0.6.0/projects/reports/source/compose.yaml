services:
  report:
    build: .
    init: true
    environment:
      DATABASE_URL: postgresql://postgres:${DB_PASSWORD}@db.shop:5432/postgres
      TITLE: ${TITLE}
