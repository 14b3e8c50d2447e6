"""The test adds the manual's migration."""
