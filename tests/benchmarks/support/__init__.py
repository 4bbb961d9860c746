"""Code that several benchmarks share: measurements, the report and an API probe."""
