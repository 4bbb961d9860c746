"""Copies all rows between PostgreSQL and a SQLite file, which is the format of every backup."""
