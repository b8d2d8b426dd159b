"""The story needs the namespaces of story.py, which names its file."""

collect_ignore = ["test_story.py"]
