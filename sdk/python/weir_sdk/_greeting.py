"""Tells weir which interpreter has started, and rejects one that is too old. Python 2.7 must be able to run this."""

import json
import os
import sys

_MIN_VERSION = (3, 9)
_EXIT_NOT_LOADABLE = 78

if __name__ == "__main__":
    _version = "Python " + sys.version.split()[0]
    _fields = json.dumps({"interpreter": sys.executable, "version": _version})
    # A launcher may have printed half a line. An old dict has no order, and "runner" must be the first key.
    os.write(1, ('\n{"runner":"started",' + _fields[1:] + "\n").encode())
    if sys.version_info < _MIN_VERSION:
        _error = _version + " is too old: a function needs Python 3.9 or later"
        os.write(1, ('{"runner":"failed","error":"' + _error + '"}\n').encode())
        sys.exit(_EXIT_NOT_LOADABLE)
