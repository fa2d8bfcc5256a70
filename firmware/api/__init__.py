"""What an app calls: the `cluster` object, with its store, watchers and locks."""
