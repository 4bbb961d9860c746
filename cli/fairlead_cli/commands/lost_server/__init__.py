"""`fairlead restore --lost`: replaces a lost server, with the code of the commands that perform the single steps.

No progress is stored. Each run observes which steps are missing, so the same command resumes after an interruption.

The sites return first. The volumes can be restored as soon as the controller has forgotten the node, and therefore wait
neither for the fleet's registry nor for a new server. A new server is checked only afterward, so that its firewall
cannot delay the sites. A volume without a copy delays no other. Every run ends by requesting each site.

Without the controller, the preview cannot show the copies. The user then accepts copies of the usual age. The real
copies are compared with the accepted ones before the node is forgotten, and again before the volumes are restored.
"""
