"""What runners and relays share: starting, stopping and a status. Internal to the package."""
