"""Tests of the apps in the guides. test_doc_code.py runs each beside the files of its page."""
