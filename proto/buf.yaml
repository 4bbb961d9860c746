version: v2
lint:
  use: [STANDARD, COMMENTS]
breaking:
  use: [FILE]
  # Releases before 0.5.0 have no go_package. tests/unit/deploy/test_go_packages.py checks the option instead.
  except: [FILE_SAME_GO_PACKAGE]
