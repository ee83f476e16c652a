"""What the coordinators of groups, transactions and share groups have in common: their log, and its loading."""
