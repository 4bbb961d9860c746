"""Common Docker command lines, and the normalization used to compare their output between clients.

MARK stands for each client's unique name prefix. IMAGE stands for a small image on the Engine.
"""

from __future__ import annotations

import re

RUN_COMMANDS = """
run --rm IMAGE ls /bin
run --rm -e "A=two words" IMAGE env
run --rm --env-file variables IMAGE sh -c 'echo "$A|$B"'
run --rm --env=A=1 --workdir=/bin IMAGE sh -c 'echo $A $PWD'
run --rm -u 1000:1000 IMAGE id
run --rm --entrypoint ls IMAGE -a /bin
run --rm -v $PWD:/here:ro IMAGE ls /here
run --rm -v MARK-data:/data IMAGE sh -c 'echo kept >/data/file'
run --rm -v MARK-data:/data IMAGE cat /data/file
run --rm --volume=relative:folder:/x IMAGE ls
run --rm --tmpfs /scratch:size=1m IMAGE sh -c 'echo x >/scratch/x && ls /scratch'
run --rm --read-only IMAGE mkdir /new
run --rm --add-host db=192.0.2.5 --add-host "six=[2001:db8::5]" IMAGE cat /etc/hosts
run --rm --dns 192.0.2.1 --dns-search example.com IMAGE cat /etc/resolv.conf
run --rm --ulimit nofile=64:128 --shm-size 32m IMAGE sh -c 'ulimit -n'
run --rm --mount type=bind,source=$PWD/folder,target=/mine,readonly IMAGE ls /mine
run --rm --mount type=bind,source=$PWD/none,target=/mine IMAGE ls /mine
run --rm --device /dev/null:/dev/mine IMAGE ls /dev/mine
run --rm -h box --network none IMAGE cat /etc/hostname
run --rm -m 64m --memory-swap 128m --cpus .5 --pids-limit 50 IMAGE ls /proc/self/fd
run --rm --cap-drop ALL --security-opt no-new-privileges --init IMAGE sh -c 'exit 3'
run --rm --log-driver none --label a=b IMAGE sh -c 'echo out; echo err >&2'
run --rm --gpus all IMAGE ls
run --rm --restart always IMAGE ls
run --rm --nonsense IMAGE ls
run --rm IMAGE nosuch
run --rm IMAGE /etc
run MARK/none:1 ls
run
run -d --name MARK-web -p 127.0.0.1::80 -v MARK-data:/data -l app=shop --restart always IMAGE sh -c 'echo up; sleep 900'
run -d --name MARK-web IMAGE sleep 600
run -d --name MARK-job IMAGE sh -c 'echo done; exit 4'
create --name MARK-made --health-cmd true IMAGE ls /bin
"""
"""Commands that create containers."""

READ_COMMANDS = """
ps -f name=MARK
ps -a -f name=MARK
ps -aq --filter name=MARK --filter status=exited
ps -a --no-trunc -f name=MARK
ps -as -f name=MARK
ps -a -n=1 -f name=MARK
ps -a -f name=MARK --format 'table {{.Names}}\\t{{.Image}}\\t{{.Ports}}'
ps -a -f name=MARK --format '{{.ID}}: {{.Command}} {{.State}}'
ps -a -q --format '{{.Names}}' -f name=MARK
ps -f nonsense=1
ps --format '{{.Nonsense}}'
container ls -a -f name=MARK
inspect MARK-web
inspect -f '{{.State.Status}} {{.Config.Image}}' MARK-web MARK-job
inspect -f '{{.NetworkSettings.IPAddress}}' MARK-web
inspect -f '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}' MARK-web
inspect -f '{{.Config.Labels.none}}' MARK-web
inspect -f '{{index .Config.Labels "app"}}' MARK-web
inspect -f '{{.Config.User}}' MARK-web
inspect -f '{{.Config.WorkingDir}}|{{.Comment}}|{{.Author}}' IMAGE
inspect -f '{{json .State.Health}} {{.State.Health}} {{.HostConfig.PidsLimit}} {{.SizeRw}}' MARK-web
inspect -f '{{.State.Health.Status}}' MARK-web
inspect -f '{{.Config.StopSignal}}|{{.Config.Domainname}}' MARK-web
inspect -f '{{.NetworkSettings.Networks.none.IPAddress}}' MARK-web
inspect -f json MARK-web MARK-job
inspect --format='{{.State.ExitCode}}' MARK-job
inspect MARK-none
inspect --size -f '{{.SizeRw}}' MARK-web
container inspect -f '{{.Name}}' MARK-web
image inspect MARK-web
logs MARK-web
logs -n=1 MARK-web
logs --tail 1 -t MARK-job
logs --since 1h --until 0s MARK-job
logs MARK-none
top MARK-web
top MARK-web -o pid,args
top MARK-job
port MARK-web
port MARK-web 80
port MARK-web 81/udp
stats --no-stream MARK-web
stats --no-stream --format '{{.Container}} {{.Name}} {{.PIDs}}' MARK-web
events --since 1h --until 0s -f container=MARK-job -f event=die --format '{{.Action}}'
version -f '{{.Server.Version}}'
nonsense
"""
"""Commands that change nothing."""

MODIFY_COMMANDS = """
exec MARK-web ls /data
exec -e A=1 -w /bin MARK-web sh -c 'echo $A $PWD'
exec -u 7 MARK-web id
exec -d MARK-web mkdir /made
exec MARK-web sh -c 'exit 5'
exec MARK-web nosuch
exec MARK-job ls
exec MARK-none ls
cp folder MARK-web:/copied
cp folder MARK-web:/copied
cp folder/. MARK-web:/data
cp variables MARK-web:/copied/renamed
cp variables MARK-web:/none/
cp variables MARK-web:/none/renamed
cp none MARK-web:/
cp MARK-web:/copied back
cp MARK-web:/copied/. back
cp MARK-web:/copied/renamed .
cp -L MARK-web:/copied/link followed
cp MARK-web:/none .
cp MARK-web:/copied/renamed none/
cp MARK-made:/bin/ls program
cp variables folder
exec MARK-web ls -R /copied /data
start MARK-job
wait MARK-job
start -a MARK-made
stop -t=0 MARK-web
stop MARK-web MARK-none
start MARK-web
restart -t 0 MARK-web
kill -s CONT MARK-web
kill --signal=NONE MARK-web
rm MARK-web
kill MARK-web
kill MARK-web
rm MARK-web
rm MARK-web
rm -f MARK-web
rm --force MARK-job MARK-none
container rm -fv MARK-made
"""
"""Commands that change and remove containers."""

IMAGE_COMMANDS = """
images MARK/shop
tag IMAGE MARK/shop:1
tag MARK/shop:1 MARK/shop
tag MARK/none x
images MARK/shop
images -q MARK/shop
images --format '{{.Repository}}:{{.Tag}}' MARK/shop
images -q --format '{{.Tag}}' MARK/shop
images --no-trunc --digests MARK/shop
images --digests --format 'table {{.Tag}}' MARK/shop
image ls MARK/shop:1
history MARK/shop:1
history -q MARK/none
image inspect -f '{{.Os}} {{len .RootFS.Layers}}' MARK/shop:1
build -t MARK/built:1 -t=MARK/built:2 .
build -q --build-arg WHAT=that --label a=b .
build -t MARK/built:3 -f other/Dockerfile --no-cache --target first .
build -f none .
build none
run --rm MARK/built:1
run --name MARK-changed MARK/built:1 sh -c 'echo changed >/file'
commit -m why -c 'CMD cat /file' MARK-changed MARK/built:4
run --rm MARK/built:4
rmi MARK/built:1
rmi MARK/built:4
rmi -f MARK/built:4
rmi MARK/none
rmi -f MARK/none
rm MARK-changed
image rm MARK/built:2 MARK/built:3 MARK/shop:1 MARK/shop
pull -q MARK/none
"""
"""Commands that create and remove images."""

UNSUPPORTED_COMMANDS = """
ps --nonsense
diff MARK-web
pause MARK-web
unpause MARK-web
rename MARK-web MARK-other
info
volume ls
network ls
system df
save -o archive IMAGE
run --rm --cidfile identifier IMAGE ls
run --rm --platform linux/amd64 IMAGE ls
"""
"""Commands for which Fairlead deliberately prints an alternative instead. See docs/reference/docker.md."""

_VOLATILE_PATTERNS = (
    (r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?( ?[+-]\d{4} \w+|Z|[+-]\d\d:\d\d)?", "TIME"),
    (r"(About an?|Less than a|\d+) (second|minute|hour)s?", "AGE"),
    (r"\b[0-9a-f]{64}\b", "LONG"),
    (r"\b(?=\w*\d)[0-9a-f]{12}\b", "SHORT"),
    (r"127\.0\.0\.1:\d+", "PORT"),
    (r"\b172\.\d+\.\d+\.\d+", "ADDRESS"),
    (r"\b\d\d:\d\d(:\d\d)?\b", "CLOCK"),
    (r"\d+(\.\d+)?(%|[kKMG]?i?B\b)", "AMOUNT"),
    (r"\b\d{3,}\b", "NUMBER"),
    (r"\[\]", "null"),
    (r" {2,}", "  "),
    (r"\b\d+  CLOCK  \?", "LOAD  CLOCK  ?"),
)


def normalize_output(text: str) -> tuple[str, ...]:
    """Return the output lines with placeholders for values that vary between runs, such as times and IDs."""
    for pattern, placeholder in _VOLATILE_PATTERNS:
        text = re.sub(pattern, placeholder, text)
    return tuple(line.strip() for line in text.splitlines() if line.strip())
