"""What an app sees (`cluster`), and the rules by which it is run (`runner`)."""
