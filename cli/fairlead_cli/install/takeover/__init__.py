"""`fairlead fleet controller restore` without --from, which moves a lost controller to a surviving node."""
