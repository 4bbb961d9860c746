"""The parts that `fairlead lab` and `fairlead install` share: resumable steps, and calls that create a cluster."""
