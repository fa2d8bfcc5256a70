"""What a user interface shows, as plain data. Start with `player.Player`."""
