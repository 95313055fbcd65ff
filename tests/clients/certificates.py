"""An authority and the certificates of a server on 127.0.0.1, made by openssl in a folder."""

import subprocess

REQUEST = "openssl req -x509 -days 2 -noenc -newkey ec -pkeyopt ec_paramgen_curve:P-256".split()


def found_authority(folder):
    words = ["-subj", "/CN=authority", "-keyout", "ca.key", "-out", "ca.pem"]
    subprocess.run(REQUEST + words, cwd=folder, check=True, capture_output=True)


def issue(folder, name):
    """Replaces `server.pem` and `server.key`."""
    words = ["-subj", f"/CN={name}", "-keyout", "server.key", "-out", "server.pem", "-CA", "ca.pem", "-CAkey", "ca.key"]
    words += ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
    subprocess.run(REQUEST + words, cwd=folder, check=True, capture_output=True)
