FROM fairlead-test/flask:3
WORKDIR /app
COPY . .
CMD ["python3", "-u", "report.py"]
