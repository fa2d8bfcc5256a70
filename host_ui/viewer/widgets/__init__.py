"""Building blocks that know nothing of a cluster: menus, themes, banners and shapes."""
