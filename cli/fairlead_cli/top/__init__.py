"""The screens of `fairlead fleet top`."""
