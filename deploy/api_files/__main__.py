"""Writes the files; `make proto` runs it."""

from api_files import contents

for path, text in contents().items():
    path.write_text(text, encoding="utf-8")
