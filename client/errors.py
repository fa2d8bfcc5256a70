"""The errors that the command line reports without a traceback."""


class UserError(Exception):
    """An error that the user can fix. Its message is one sentence that says how."""


class BoardError(UserError):
    """A problem with a board or its port that the user can fix. The message says how."""
