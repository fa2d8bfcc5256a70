"""The base class of errors that the command line reports without a traceback."""


class UserError(Exception):
    """An error that the user can fix. Its message is one sentence that says how."""
