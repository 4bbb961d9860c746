x-app: &app
  build: .
  environment:
    DATABASE_URL: postgresql://postgres:${DB_PASSWORD}@db/postgres
    CACHE_URL: redis://:${CACHE_PASSWORD}@cache:6379
services:
  db:
    image: fairlead-test/postgres:17
    environment:
      POSTGRES_PASSWORD: ${DB_PASSWORD}
    healthcheck:
      test: ["CMD", "psql", "postgresql://postgres:${DB_PASSWORD}@127.0.0.1/postgres", "-c", "select 1"]
      interval: 10s
    volumes: ["db:/var/lib/postgresql/data"]
  cache:
    image: fairlead-test/redis:8
    command: redis-server --requirepass ${CACHE_PASSWORD}
    volumes: ["cache:/data"]
  migrate:
    <<: *app
    command: python3 migrate.py
    depends_on:
      db: {condition: service_healthy}
  web:
    <<: *app
    ports: ["8000:8000"]
    volumes: ["uploads:/uploads"]
    depends_on:
      cache: {condition: service_started}
      migrate: {condition: service_completed_successfully}
  worker:
    <<: *app
    command: python3 -u worker.py
    init: true
  summary:
    <<: *app
    command: python3 summary.py
    x-fairlead: {schedule: "*/5 * * * *"}
volumes:
  db:
  cache:
  uploads:
