"""Single sign-on (SSO): its settings, its users, and their logins."""
