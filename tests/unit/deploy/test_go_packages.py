"""Go programs can generate stubs from the .proto files, with one Go package per directory."""

from fairlead_testing.doc_pages import ROOT


def test_go_package_matches_the_directory() -> None:
    paths = list(ROOT.glob("proto/fairlead/**/*.proto"))
    assert paths
    for path in paths:
        directory = path.parent.relative_to(ROOT / "proto")
        name = "".join(directory.parts[1:])
        assert f'option go_package = "{directory};{name}";' in path.read_text(), path
