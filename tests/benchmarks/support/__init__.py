"""Code that several benchmarks share: measurements, the report, the lab and an API probe."""
