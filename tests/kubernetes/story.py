"""Runs test_story.py in new network, mount and process namespaces, which have no way out and end with it.

Needs root. Arguments go to pytest.
"""

import os
import sys
from pathlib import Path

from programs import CONTROL_PLANE, HELM, install

if __name__ == "__main__":
    directories = [install("helm", HELM), install("kube-apiserver", CONTROL_PLANE)]
    if None in directories:
        sys.exit("`micromamba` is missing, or cannot install Helm, Kubernetes and etcd from conda-forge")
    if os.geteuid() != 0:
        sys.exit("only root can create the namespaces and mounts of the test cluster")
    environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    environment["PATH"] = os.pathsep.join([*map(str, directories), environment["PATH"]])
    environment |= {"RIVERMARK_TEST_ISOLATED": "1", "PYTHONDONTWRITEBYTECODE": "1"}
    unshare = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    pytest = [sys.executable, "-m", "pytest", "-vs", "--tb=short", str(Path(__file__).with_name("test_story.py"))]
    os.execvpe("unshare", [*unshare, *pytest, *sys.argv[1:]], environment)
