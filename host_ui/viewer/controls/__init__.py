"""The bars and banners around the picture, and the actions that they offer."""
