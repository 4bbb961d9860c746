"""The screens of `fairlead top`."""
