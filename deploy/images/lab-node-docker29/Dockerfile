# A lab node with Docker 29. It uses Debian's containerd, but Docker 29 requires a newer runc than Debian 13 has.
FROM fairlead/lab-node:2
# This directory precedes Debian's programs in PATH.
COPY bin/ /usr/local/bin/
