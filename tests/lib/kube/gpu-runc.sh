#!/bin/bash
# A double of NVIDIA's container runtime: runc, which first adds the variables and mounts of the node's
# /var/lib/gpu.json to a container that sets NVIDIA_VISIBLE_DEVICES. The nodes have no device plugin to set that
# for a worker, so a worker is recognized by its arguments.
set -eu
previous=
for word; do
    if [ "$previous" = --bundle ] && grep -q -e NVIDIA_VISIBLE_DEVICES=all -e --name=pod- "$word/config.json"; then
        python3 -IS - "$word/config.json" <<'END'
import json, pathlib, sys
spec, gpu = (json.loads(pathlib.Path(name).read_text()) for name in (sys.argv[1], "/var/lib/gpu.json"))
spec["process"]["env"] += gpu["env"]
spec["mounts"] += gpu["mounts"]
pathlib.Path(sys.argv[1]).write_text(json.dumps(spec))
END
    fi
    previous=$word
done
exec runc "$@"
