"""Reading and validating Ansible inventories."""
