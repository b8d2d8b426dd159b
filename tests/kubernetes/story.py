"""Runs test_story.py in new network, mount and process namespaces, which have no way out and end with it.

Needs root. Arguments go to pytest.
"""

import os
import sys
from pathlib import Path

from programs import CONTROL_PLANE, HELM, require

if __name__ == "__main__":
    if os.geteuid() != 0:
        sys.exit("only root can create the namespaces and mounts of the test cluster")
    try:
        require(HELM, *CONTROL_PLANE, "ip", "openssl", "unshare", "nsenter")
    except FileNotFoundError as error:
        sys.exit(str(error))
    environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    environment["PATH"] = os.pathsep.join([str(HELM.parent), str(CONTROL_PLANE[0].parent), environment["PATH"]])
    environment["PYTHONDONTWRITEBYTECODE"] = "1"
    unshare = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    pytest = [sys.executable, "-m", "pytest", "-vs", "--tb=short", str(Path(__file__).with_name("test_story.py"))]
    os.execvpe("unshare", [*unshare, *pytest, *sys.argv[1:]], environment)
