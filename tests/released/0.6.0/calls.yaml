fairlead:
  needs: []
  takes: [$FAIRLEAD_CONTEXT, --context VALUE, --version]
fairlead agents:
  needs: []
  takes: [--context VALUE]
fairlead agents cancel:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead agents status:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, --wait, -o json, -o table, -o yaml]
fairlead agents upgrade:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --dry-run, --image VALUE, --no-wait, --node VALUE, --output json, --output table,
    --output yaml, --yes, -o json, -o table, -o yaml, -y]
fairlead app:
  needs: []
  takes: [--context VALUE]
fairlead app copy:
  needs: [argument 1, argument 2]
  takes: [--cluster VALUE, --context VALUE, --dry-run, --output json, --output table, --output yaml, --owner VALUE, --project
      VALUE, --replace, --timeout VALUE, --yes, -o json, -o table, -o yaml, -p VALUE, -y, argument 1, argument 2]
fairlead app exec:
  needs: [argument 1, argument 2]
  takes: [--cluster VALUE, --context VALUE, --project VALUE, -p VALUE, argument 1, argument 2, argument 2…]
fairlead app history:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --output json, --output name, --output table, --output wide, --output yaml, --project
      VALUE, -o json, -o name, -o table, -o wide, -o yaml, -p VALUE]
fairlead app logs:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --follow, --output json, --output table, --output yaml, --project VALUE, --tail
      VALUE, --timestamps, -f, -n VALUE, -o json, -o table, -o yaml, -p VALUE, -t, argument 1, argument 1…]
fairlead app ls:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --output json, --output name, --output table, --output wide, --output yaml, -o
      json, -o name, -o table, -o wide, -o yaml]
fairlead app rm:
  needs: [argument 1]
  takes: [--cluster VALUE, --context VALUE, --dry-run, --output json, --output table, --output yaml, --volumes, --yes VALUE,
    -o json, -o table, -o yaml, -y VALUE, argument 1]
fairlead app rollback:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --dry-run, --output json, --output table, --output yaml, --project VALUE, --timeout
      VALUE, --yes, -o json, -o table, -o yaml, -p VALUE, -y, argument 1]
fairlead apply:
  needs: []
  takes: [--chart-hooks run, --chart-hooks skip, --context VALUE, --dry-run, --file VALUE, --host VALUE, --no-wait, --output
      json, --output table, --output yaml, --pin VALUE, --skip-check VALUE, --wait, --yes, -f VALUE, -o json, -o table, -o
      yaml, -y, argument 1]
fairlead audit:
  needs: []
  takes: [--context VALUE]
fairlead audit follow:
  needs: []
  takes: [--after VALUE, --context VALUE, --output json, --output table, --output yaml, --user VALUE, -o json, -o table, -o
      yaml]
fairlead audit ls:
  needs: []
  takes: [--all, --context VALUE, --last VALUE, --output json, --output table, --output yaml, --user VALUE, -n VALUE, -o json,
    -o table, -o yaml]
fairlead audit verify:
  needs: []
  takes: [--context VALUE, --file VALUE, --output json, --output table, --output yaml, -f VALUE, -o json, -o table, -o yaml]
fairlead backup:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead backup create:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead backup ls:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead backup now:
  needs: []
  takes: [--context VALUE, --dry-run, --output json, --output table, --output yaml, --yes, -o json, -o table, -o yaml, -y]
fairlead backup restore:
  needs: []
  takes: [$FAIRLEAD_SSH_CONFIG, --allow-no-copy, --assume-stopped, --context VALUE, --dry-run, --host VALUE, --ignore-unreachable,
    --key-file VALUE, --lost VALUE, --output json, --output table, --output yaml, --skip-check VALUE, --ssh-config VALUE,
    --sudo-password-file VALUE, --with VALUE, --yes, -o json, -o table, -o yaml, -y]
fairlead backup set-s3:
  needs: [argument 1]
  takes: [--access-key-id VALUE, --addressing-style VALUE, --ca-file VALUE, --context VALUE, --credentials-file VALUE, --endpoint
      VALUE, --include-images, --output json, --output table, --output yaml, --profile VALUE, --region VALUE, --secret-key-file
      VALUE, --use-proxy, -o json, -o table, -o yaml, argument 1]
fairlead backup show:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead backup snapshot:
  needs: []
  takes: [--context VALUE]
fairlead backup snapshot confirm:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --dry-run, --output json, --output table, --output yaml, --yes, -o json, -o table,
    -o yaml, -y, argument 1]
fairlead backup snapshot create:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --out VALUE, --output json, --output table, --output yaml, -o json, -o table,
    -o yaml, argument 1]
fairlead backup snapshot export:
  needs: [--out, argument 1]
  takes: [--context VALUE, --keys-out VALUE, --out VALUE, --output json, --output table, --output yaml, -o json, -o table,
    -o yaml, argument 1]
fairlead backup snapshot import:
  needs: [argument 1]
  takes: [--cluster VALUE, --context VALUE, --keys VALUE, --output json, --output table, --output yaml, -o json, -o table,
    -o yaml, argument 1]
fairlead backup snapshot ls:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --output json, --output name, --output table, --output wide, --output yaml, -o
      json, -o name, -o table, -o wide, -o yaml, argument 1]
fairlead backup snapshot restore:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --dry-run, --from-file VALUE, --no-wait, --output json, --output table, --output
      yaml, --prune, --skip-reconciliation, --volumes, --wait, --yes VALUE, -o json, -o table, -o yaml, -y VALUE, argument
      1]
fairlead backup snapshot rm:
  needs: [argument 1]
  takes: [--context VALUE, --dry-run, --output json, --output table, --output yaml, --yes VALUE, -o json, -o table, -o yaml,
    -y VALUE, argument 1]
fairlead backup snapshot undo:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --dry-run, --no-wait, --output json, --output table, --output yaml, --wait, --yes
      VALUE, -o json, -o table, -o yaml, -y VALUE, argument 1]
fairlead backup snapshot verify:
  needs: [argument 1]
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument 1]
fairlead backup status:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead backup unset-s3:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead bundle:
  needs: []
  takes: [--context VALUE]
fairlead bundle create:
  needs: []
  takes: [--compress, --context VALUE, --for-lab, --from auto, --from source, --from upstream, --kubernetes VALUE, --no-compress,
    --only VALUE, --out VALUE, --output json, --output table, --output yaml, --platform VALUE, --refresh, --with VALUE, -o
      VALUE]
fairlead bundle import:
  needs: [argument 1]
  takes: [--context VALUE, --digest VALUE, --output json, --output table, --output yaml, --platform VALUE, -o json, -o table,
    -o yaml, argument 1, argument 2, argument 2…]
fairlead bundle load:
  needs: [argument 1]
  takes: [--context VALUE, --digest VALUE, --output json, --output table, --output yaml, --platform VALUE, --to VALUE, -o
      json, -o table, -o yaml, argument 1, argument 2, argument 2…]
fairlead bundle sbom:
  needs: [argument 1]
  takes: [--context VALUE, --out-dir VALUE, --platform VALUE, argument 1, argument 2, argument 2…]
fairlead bundle show:
  needs: [argument 1]
  takes: [--context VALUE, --output json, --output table, --output yaml, --parts, --platform VALUE, --sources, -o json, -o
      table, -o yaml, argument 1, argument 2, argument 2…]
fairlead bundle verify:
  needs: [argument 1]
  takes: [--context VALUE, --digest VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument
      1]
fairlead certs:
  needs: []
  takes: [--context VALUE]
fairlead certs dependents:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument
      1]
fairlead certs ls:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument
      1]
fairlead certs rotate:
  needs: []
  takes: [--ca VALUE, --cluster VALUE, --context VALUE, --dry-run, --no-wait, --output json, --output table, --output yaml,
    --pause-before-drop, --wait, --yes VALUE, -o json, -o table, -o yaml, -y VALUE, argument 1]
fairlead cluster:
  needs: []
  takes: [--context VALUE]
fairlead cluster apply:
  needs: []
  takes: [--chart-hooks run, --chart-hooks skip, --context VALUE, --dry-run, --file VALUE, --host VALUE, --no-wait, --output
      json, --output table, --output yaml, --pin VALUE, --skip-check VALUE, --wait, --yes, -f VALUE, -o json, -o table, -o
      yaml, -y, argument 1]
fairlead cluster certs:
  needs: []
  takes: [--context VALUE]
fairlead cluster certs dependents:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument
      1]
fairlead cluster certs ls:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument
      1]
fairlead cluster certs rotate:
  needs: []
  takes: [--ca VALUE, --cluster VALUE, --context VALUE, --dry-run, --no-wait, --output json, --output table, --output yaml,
    --pause-before-drop, --wait, --yes VALUE, -o json, -o table, -o yaml, -y VALUE, argument 1]
fairlead cluster delete:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --destroy-data, --dry-run, --no-wait, --output json, --output table, --output
      yaml, --wait, --yes VALUE, -o json, -o table, -o yaml, -y VALUE, argument 1]
fairlead cluster events:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --follow, --kind VALUE, --last VALUE, --node VALUE, --output json, --output table,
    --output yaml, --without VALUE, -F, -f, -n VALUE, -o json, -o table, -o yaml, argument 1]
fairlead cluster export:
  needs: [--out]
  takes: [--cluster VALUE, --context VALUE, --out VALUE, --output json, --output table, --output yaml, --snapshot VALUE, -o
      json, -o table, -o yaml, argument 1]
fairlead cluster hook-logs:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument
      1]
fairlead cluster kubeconfigs:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --output json, --output name, --output table, --output wide, --output yaml, --user
      VALUE, -o json, -o name, -o table, -o wide, -o yaml, argument 1]
fairlead cluster ls:
  needs: []
  takes: [--context VALUE, --output json, --output name, --output table, --output wide, --output yaml, -o json, -o name, -o
      table, -o wide, -o yaml]
fairlead cluster plan:
  needs: []
  takes: [--chart-hooks run, --chart-hooks skip, --context VALUE, --details, --file VALUE, --output json, --output table,
    --output yaml, --skip-check VALUE, -f VALUE, -o json, -o table, -o yaml, argument 1]
fairlead cluster rebuild:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --control-plane VALUE, --dry-run, --output json, --output table, --output yaml,
    --snapshot VALUE, --yes VALUE, -o json, -o table, -o yaml, -y VALUE, argument 1]
fairlead cluster recover:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --dry-run, --no-wait, --output json, --output table, --output yaml, --wait, --yes
      VALUE, -o json, -o table, -o yaml, -y VALUE, argument 1]
fairlead cluster rehearse:
  needs: []
  takes: [--context VALUE, --file VALUE, --output json, --output table, --output yaml, --snapshot VALUE, -f VALUE, -o json,
    -o table, -o yaml, argument 1]
fairlead cluster schema:
  needs: []
  takes: [--context VALUE]
fairlead cluster secrets:
  needs: []
  takes: [--context VALUE]
fairlead cluster secrets rotate-key:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --dry-run, --no-wait, --output json, --output table, --output yaml, --pause-before-drop,
    --wait, --yes VALUE, -o json, -o table, -o yaml, -y VALUE, argument 1]
fairlead cluster show:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --output json, --output table, --output yaml, --spec, -o json, -o table, -o yaml,
    argument 1]
fairlead cluster tunnel:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --listen VALUE, argument 1]
fairlead cluster validate:
  needs: []
  takes: [--context VALUE, --effective, --file VALUE, --output json, --output table, --output yaml, -f VALUE, -o json, -o
      table, -o yaml, argument 1]
fairlead completion:
  needs: [argument 1]
  takes: [--context VALUE, argument 1]
fairlead context:
  needs: []
  takes: [--context VALUE]
fairlead context ls:
  needs: []
  takes: [--context VALUE, --output json, --output name, --output table, --output wide, --output yaml, -o json, -o name, -o
      table, -o wide, -o yaml]
fairlead context rm:
  needs: [argument 1]
  takes: [--context VALUE, --dry-run, --output json, --output table, --output yaml, --yes, -o json, -o table, -o yaml, -y,
    argument 1]
fairlead context show:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument 1]
fairlead context use:
  needs: [argument 1]
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument 1]
fairlead controller:
  needs: []
  takes: [$FAIRLEAD_SSH_CONFIG, --bundle VALUE, --context VALUE, --dry-run, --host VALUE, --images-from source, --images-from
      upstream, --kubernetes VALUE, --output json, --output table, --output yaml, --skip-check VALUE, --ssh-config VALUE,
    --sudo-password-file VALUE, --yes, -o json, -o table, -o yaml, -y]
fairlead controller admin-cert:
  needs: [--context-file, --name]
  takes: [$FAIRLEAD_SSH_CONFIG, --context VALUE, --context-file VALUE, --context-name VALUE, --days VALUE, --dry-run, --host
      VALUE, --key-file VALUE, --name VALUE, --output json, --output table, --output yaml, --passphrase-file VALUE, --role
      admin, --role operator, --role planner, --role viewer, --ssh-config VALUE, --sudo-password-file VALUE, --systemd-credential,
    --ttl VALUE, --yes, -o json, -o table, -o yaml, -y]
fairlead controller backup:
  needs: []
  takes: [$FAIRLEAD_SSH_CONFIG, --context VALUE, --dry-run, --host VALUE, --out VALUE, --output json, --output table, --output
      yaml, --ssh-config VALUE, --sudo-password-file VALUE, --yes, -o json, -o table, -o yaml, -y]
fairlead controller restore:
  needs: []
  takes: [$FAIRLEAD_SSH_CONFIG, --address VALUE, --advertise VALUE, --bundle VALUE, --context VALUE, --dry-run, --from VALUE,
    --host VALUE, --images-from source, --images-from upstream, --key-file VALUE, --kubernetes VALUE, --output json, --output
      table, --output yaml, --passphrase-file VALUE, --s3-addressing-style VALUE, --s3-ca-file VALUE, --s3-credentials-file
      VALUE, --s3-endpoint VALUE, --s3-profile VALUE, --s3-region VALUE, --s3-use-proxy, --skip-check VALUE, --ssh-config
      VALUE, --sudo-password-file VALUE, --systemd-credential, --yes, -o json, -o table, -o yaml, -y]
fairlead controller set-address:
  needs: [argument 1]
  takes: [$FAIRLEAD_SSH_CONFIG, --context VALUE, --dry-run, --host VALUE, --key-file VALUE, --output json, --output table,
    --output yaml, --passphrase-file VALUE, --ssh-config VALUE, --sudo-password-file VALUE, --systemd-credential, --yes, -o
      json, -o table, -o yaml, -y, argument 1]
fairlead controller version:
  needs: []
  takes: [$FAIRLEAD_SSH_CONFIG, --context VALUE, --dry-run, --host VALUE, --output json, --output table, --output yaml, --ssh-config
      VALUE, --sudo-password-file VALUE, --yes, -o json, -o table, -o yaml, -y]
fairlead credential:
  needs: [argument 1]
  takes: [--cluster VALUE, --context VALUE, --group VALUE, --read-only, --tenant VALUE, --user VALUE, argument 1]
fairlead deploy:
  needs: []
  takes: [--build, --cluster VALUE, --context VALUE, --dry-run, --env-file VALUE, --file VALUE, --host VALUE, --no-build,
    --output json, --output table, --output yaml, --profile VALUE, --project VALUE, --pull, --remove-host VALUE, --timeout
      VALUE, --yes, -f VALUE, -o json, -o table, -o yaml, -p VALUE, -y]
fairlead dns:
  needs: []
  takes: [--context VALUE]
fairlead dns rm:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead dns set:
  needs: [argument 1]
  takes: [--address VALUE, --cluster VALUE, --context VALUE, --credentials-file VALUE, --dry-run, --output json, --output
      table, --output yaml, --provider VALUE, --yes, -o json, -o table, -o yaml, -y, argument 1, argument 1…]
fairlead dns show:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead docker:
  needs: []
  takes: [--context VALUE]
fairlead docker attach:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --no-stdin, --node VALUE, argument 1]
fairlead docker build:
  needs: [argument 1]
  takes: [--all, --allow VALUE, --attest VALUE, --build-arg VALUE, --build-context VALUE, --cache-to VALUE, --cluster VALUE,
    --compress, --context VALUE, --file VALUE, --force-rm, --label VALUE, --load, --network VALUE, --no-cache, --node VALUE,
    --output json, --output table, --platform VALUE, --progress VALUE, --provenance VALUE, --pull, --quiet, --rm, --secret
      VALUE, --ssh VALUE, --tag VALUE, --target VALUE, -f VALUE, -o json, -o table, -q, -t VALUE, argument 1]
fairlead docker commit:
  needs: [argument 1]
  takes: [--all, --author VALUE, --change VALUE, --cluster VALUE, --context VALUE, --message VALUE, --no-pause, --node VALUE,
    --output json, --output table, --pause, -a VALUE, -c VALUE, -m VALUE, -o json, -o table, -p, argument 1, argument 2]
fairlead docker container:
  needs: []
  takes: [--context VALUE]
fairlead docker container attach:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --no-stdin, --node VALUE, argument 1]
fairlead docker container commit:
  needs: [argument 1]
  takes: [--all, --author VALUE, --change VALUE, --cluster VALUE, --context VALUE, --message VALUE, --no-pause, --node VALUE,
    --output json, --output table, --pause, -a VALUE, -c VALUE, -m VALUE, -o json, -o table, -p, argument 1, argument 2]
fairlead docker container cp:
  needs: [argument 1, argument 2]
  takes: [--all, --archive, --cluster VALUE, --context VALUE, --follow-link, --node VALUE, --quiet, -L, -a, -q, argument 1,
    argument 2]
fairlead docker container create:
  needs: [argument 1]
  takes: [--add-host VALUE, --all, --annotation VALUE, --attach VALUE, --blkio-weight VALUE, --cap-add VALUE, --cap-drop VALUE,
    --cgroup-parent VALUE, --cgroupns VALUE, --cidfile VALUE, --cluster VALUE, --context VALUE, --cpu-period VALUE, --cpu-quota
      VALUE, --cpu-shares VALUE, --cpus VALUE, --cpuset-cpus VALUE, --cpuset-mems VALUE, --detach-keys VALUE, --device VALUE,
    --device-cgroup-rule VALUE, --dns VALUE, --dns-opt VALUE, --dns-option VALUE, --dns-search VALUE, --domainname VALUE,
    --entrypoint VALUE, --env VALUE, --env-file VALUE, --expose VALUE, --gpus VALUE, --group-add VALUE, --health-cmd VALUE,
    --health-interval VALUE, --health-retries VALUE, --health-start-period VALUE, --health-timeout VALUE, --hostname VALUE,
    --init, --interactive, --ip VALUE, --ip6 VALUE, --ipc VALUE, --label VALUE, --label-file VALUE, --link VALUE, --log-driver
      VALUE, --log-opt VALUE, --mac-address VALUE, --memory VALUE, --memory-reservation VALUE, --memory-swap VALUE, --memory-swappiness
      VALUE, --mount VALUE, --name VALUE, --net VALUE, --net-alias VALUE, --network VALUE, --network-alias VALUE, --no-healthcheck,
    --node VALUE, --oom-kill-disable, --oom-score-adj VALUE, --output json, --output table, --pid VALUE, --pids-limit VALUE,
    --platform VALUE, --privileged, --publish VALUE, --publish-all, --pull always, --pull missing, --pull never, --quiet,
    --read-only, --restart VALUE, --rm, --runtime VALUE, --security-opt VALUE, --shm-size VALUE, --sig-proxy VALUE, --stop-signal
      VALUE, --stop-timeout VALUE, --storage-opt VALUE, --sysctl VALUE, --tmpfs VALUE, --tty, --ulimit VALUE, --user VALUE,
    --userns VALUE, --uts VALUE, --volume VALUE, --volume-driver VALUE, --volumes-from VALUE, --workdir VALUE, -P, -a VALUE,
    -c VALUE, -e VALUE, -h VALUE, -i, -l VALUE, -m VALUE, -o json, -o table, -p VALUE, -q, -t, -u VALUE, -v VALUE, -w VALUE,
    argument 1, argument 2, argument 2…]
fairlead docker container exec:
  needs: [argument 1, argument 2]
  takes: [--all, --cluster VALUE, --context VALUE, --detach, --env VALUE, --env-file VALUE, --fairlead, --force, --interactive,
    --node VALUE, --privileged, --tty, --user VALUE, --workdir VALUE, -d, -e VALUE, -i, -t, -u VALUE, -w VALUE, argument 1,
    argument 2, argument 2…]
fairlead docker container inspect:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --format VALUE, --node VALUE, --output json, --output table, --size, -f
      VALUE, -o json, -o table, -s, argument 1, argument 1…]
fairlead docker container kill:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --fairlead, --force, --node VALUE, --output json, --output table, --signal
      VALUE, -o json, -o table, -s VALUE, argument 1, argument 1…]
fairlead docker container list:
  needs: []
  takes: [--all, --all-containers, --cluster VALUE, --context VALUE, --filter VALUE, --format VALUE, --last VALUE, --latest,
    --no-trunc, --node VALUE, --output json, --output table, --quiet, --size, -a, -f VALUE, -l, -n VALUE, -o json, -o table,
    -q, -s]
fairlead docker container logs:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --follow, --node VALUE, --output json, --output table, --since VALUE, --tail
      VALUE, --timestamps, --until VALUE, -f, -n VALUE, -o json, -o table, -t, argument 1]
fairlead docker container ls:
  needs: []
  takes: [--all, --all-containers, --cluster VALUE, --context VALUE, --filter VALUE, --format VALUE, --last VALUE, --latest,
    --no-trunc, --node VALUE, --output json, --output table, --quiet, --size, -a, -f VALUE, -l, -n VALUE, -o json, -o table,
    -q, -s]
fairlead docker container port:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --node VALUE, --output json, --output table, -o json, -o table, argument
      1, argument 2]
fairlead docker container ps:
  needs: []
  takes: [--all, --all-containers, --cluster VALUE, --context VALUE, --filter VALUE, --format VALUE, --last VALUE, --latest,
    --no-trunc, --node VALUE, --output json, --output table, --quiet, --size, -a, -f VALUE, -l, -n VALUE, -o json, -o table,
    -q, -s]
fairlead docker container remove:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --fairlead, --force, --kill, --node VALUE, --output json, --output table,
    --volumes, -f, -o json, -o table, -v, argument 1, argument 1…]
fairlead docker container restart:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --fairlead, --force, --node VALUE, --output json, --output table, --time
      VALUE, --timeout VALUE, -o json, -o table, -t VALUE, argument 1, argument 1…]
fairlead docker container rm:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --fairlead, --force, --kill, --node VALUE, --output json, --output table,
    --volumes, -f, -o json, -o table, -v, argument 1, argument 1…]
fairlead docker container run:
  needs: [argument 1]
  takes: [--add-host VALUE, --all, --annotation VALUE, --attach VALUE, --blkio-weight VALUE, --cap-add VALUE, --cap-drop VALUE,
    --cgroup-parent VALUE, --cgroupns VALUE, --cidfile VALUE, --cluster VALUE, --context VALUE, --cpu-period VALUE, --cpu-quota
      VALUE, --cpu-shares VALUE, --cpus VALUE, --cpuset-cpus VALUE, --cpuset-mems VALUE, --detach, --detach-keys VALUE, --device
      VALUE, --device-cgroup-rule VALUE, --dns VALUE, --dns-opt VALUE, --dns-option VALUE, --dns-search VALUE, --domainname
      VALUE, --entrypoint VALUE, --env VALUE, --env-file VALUE, --expose VALUE, --gpus VALUE, --group-add VALUE, --health-cmd
      VALUE, --health-interval VALUE, --health-retries VALUE, --health-start-period VALUE, --health-timeout VALUE, --hostname
      VALUE, --init, --interactive, --ip VALUE, --ip6 VALUE, --ipc VALUE, --label VALUE, --label-file VALUE, --link VALUE,
    --log-driver VALUE, --log-opt VALUE, --mac-address VALUE, --memory VALUE, --memory-reservation VALUE, --memory-swap VALUE,
    --memory-swappiness VALUE, --mount VALUE, --name VALUE, --net VALUE, --net-alias VALUE, --network VALUE, --network-alias
      VALUE, --no-healthcheck, --node VALUE, --oom-kill-disable, --oom-score-adj VALUE, --output json, --output table, --pid
      VALUE, --pids-limit VALUE, --platform VALUE, --privileged, --publish VALUE, --publish-all, --pull always, --pull missing,
    --pull never, --quiet, --read-only, --restart VALUE, --rm, --runtime VALUE, --security-opt VALUE, --shm-size VALUE, --sig-proxy
      VALUE, --stop-signal VALUE, --stop-timeout VALUE, --storage-opt VALUE, --sysctl VALUE, --tmpfs VALUE, --tty, --ulimit
      VALUE, --user VALUE, --userns VALUE, --uts VALUE, --volume VALUE, --volume-driver VALUE, --volumes-from VALUE, --workdir
      VALUE, -P, -a VALUE, -c VALUE, -d, -e VALUE, -h VALUE, -i, -l VALUE, -m VALUE, -o json, -o table, -p VALUE, -q, -t,
    -u VALUE, -v VALUE, -w VALUE, argument 1, argument 2, argument 2…]
fairlead docker container start:
  needs: [argument 1]
  takes: [--all, --attach, --cluster VALUE, --context VALUE, --interactive, --node VALUE, --output json, --output table, -a,
    -i, -o json, -o table, argument 1, argument 1…]
fairlead docker container stats:
  needs: []
  takes: [--all, --cluster VALUE, --context VALUE, --format VALUE, --no-stream, --no-trunc, --node VALUE, --output json, --output
      table, -o json, -o table, argument 1, argument 1…]
fairlead docker container stop:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --fairlead, --force, --node VALUE, --output json, --output table, --time
      VALUE, --timeout VALUE, -o json, -o table, -t VALUE, argument 1, argument 1…]
fairlead docker container top:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --node VALUE, --output json, --output table, -o json, -o table, argument
      1, argument 2, argument 2…]
fairlead docker container wait:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --node VALUE, --output json, --output table, -o json, -o table, argument
      1, argument 1…]
fairlead docker cp:
  needs: [argument 1, argument 2]
  takes: [--all, --archive, --cluster VALUE, --context VALUE, --follow-link, --node VALUE, --quiet, -L, -a, -q, argument 1,
    argument 2]
fairlead docker create:
  needs: [argument 1]
  takes: [--add-host VALUE, --all, --annotation VALUE, --attach VALUE, --blkio-weight VALUE, --cap-add VALUE, --cap-drop VALUE,
    --cgroup-parent VALUE, --cgroupns VALUE, --cidfile VALUE, --cluster VALUE, --context VALUE, --cpu-period VALUE, --cpu-quota
      VALUE, --cpu-shares VALUE, --cpus VALUE, --cpuset-cpus VALUE, --cpuset-mems VALUE, --detach-keys VALUE, --device VALUE,
    --device-cgroup-rule VALUE, --dns VALUE, --dns-opt VALUE, --dns-option VALUE, --dns-search VALUE, --domainname VALUE,
    --entrypoint VALUE, --env VALUE, --env-file VALUE, --expose VALUE, --gpus VALUE, --group-add VALUE, --health-cmd VALUE,
    --health-interval VALUE, --health-retries VALUE, --health-start-period VALUE, --health-timeout VALUE, --hostname VALUE,
    --init, --interactive, --ip VALUE, --ip6 VALUE, --ipc VALUE, --label VALUE, --label-file VALUE, --link VALUE, --log-driver
      VALUE, --log-opt VALUE, --mac-address VALUE, --memory VALUE, --memory-reservation VALUE, --memory-swap VALUE, --memory-swappiness
      VALUE, --mount VALUE, --name VALUE, --net VALUE, --net-alias VALUE, --network VALUE, --network-alias VALUE, --no-healthcheck,
    --node VALUE, --oom-kill-disable, --oom-score-adj VALUE, --output json, --output table, --pid VALUE, --pids-limit VALUE,
    --platform VALUE, --privileged, --publish VALUE, --publish-all, --pull always, --pull missing, --pull never, --quiet,
    --read-only, --restart VALUE, --rm, --runtime VALUE, --security-opt VALUE, --shm-size VALUE, --sig-proxy VALUE, --stop-signal
      VALUE, --stop-timeout VALUE, --storage-opt VALUE, --sysctl VALUE, --tmpfs VALUE, --tty, --ulimit VALUE, --user VALUE,
    --userns VALUE, --uts VALUE, --volume VALUE, --volume-driver VALUE, --volumes-from VALUE, --workdir VALUE, -P, -a VALUE,
    -c VALUE, -e VALUE, -h VALUE, -i, -l VALUE, -m VALUE, -o json, -o table, -p VALUE, -q, -t, -u VALUE, -v VALUE, -w VALUE,
    argument 1, argument 2, argument 2…]
fairlead docker events:
  needs: []
  takes: [--all, --cluster VALUE, --context VALUE, --filter VALUE, --format VALUE, --node VALUE, --output json, --output table,
    --since VALUE, --until VALUE, -f VALUE, -o json, -o table]
fairlead docker exec:
  needs: [argument 1, argument 2]
  takes: [--all, --cluster VALUE, --context VALUE, --detach, --env VALUE, --env-file VALUE, --fairlead, --force, --interactive,
    --node VALUE, --privileged, --tty, --user VALUE, --workdir VALUE, -d, -e VALUE, -i, -t, -u VALUE, -w VALUE, argument 1,
    argument 2, argument 2…]
fairlead docker history:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --format VALUE, --human, --no-human, --no-trunc, --node VALUE, --output
      json, --output table, --quiet, -H, -o json, -o table, -q, argument 1]
fairlead docker image:
  needs: []
  takes: [--context VALUE]
fairlead docker image build:
  needs: [argument 1]
  takes: [--all, --allow VALUE, --attest VALUE, --build-arg VALUE, --build-context VALUE, --cache-to VALUE, --cluster VALUE,
    --compress, --context VALUE, --file VALUE, --force-rm, --label VALUE, --load, --network VALUE, --no-cache, --node VALUE,
    --output json, --output table, --platform VALUE, --progress VALUE, --provenance VALUE, --pull, --quiet, --rm, --secret
      VALUE, --ssh VALUE, --tag VALUE, --target VALUE, -f VALUE, -o json, -o table, -q, -t VALUE, argument 1]
fairlead docker image history:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --format VALUE, --human, --no-human, --no-trunc, --node VALUE, --output
      json, --output table, --quiet, -H, -o json, -o table, -q, argument 1]
fairlead docker image inspect:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --format VALUE, --node VALUE, --output json, --output table, -f VALUE,
    -o json, -o table, argument 1, argument 1…]
fairlead docker image list:
  needs: []
  takes: [--all, --all-images, --cluster VALUE, --context VALUE, --digests, --filter VALUE, --format VALUE, --no-trunc, --node
      VALUE, --output json, --output table, --quiet, -a, -f VALUE, -o json, -o table, -q, argument 1]
fairlead docker image ls:
  needs: []
  takes: [--all, --all-images, --cluster VALUE, --context VALUE, --digests, --filter VALUE, --format VALUE, --no-trunc, --node
      VALUE, --output json, --output table, --quiet, -a, -f VALUE, -o json, -o table, -q, argument 1]
fairlead docker image pull:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --node VALUE, --output json, --output table, --quiet, -o json, -o table,
    -q, argument 1]
fairlead docker image remove:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --force, --no-prune, --node VALUE, --output json, --output table, -f, -o
      json, -o table, argument 1, argument 1…]
fairlead docker image rm:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --force, --no-prune, --node VALUE, --output json, --output table, -f, -o
      json, -o table, argument 1, argument 1…]
fairlead docker image tag:
  needs: [argument 1, argument 2]
  takes: [--all, --cluster VALUE, --context VALUE, --node VALUE, --output json, --output table, -o json, -o table, argument
      1, argument 2]
fairlead docker images:
  needs: []
  takes: [--all, --all-images, --cluster VALUE, --context VALUE, --digests, --filter VALUE, --format VALUE, --no-trunc, --node
      VALUE, --output json, --output table, --quiet, -a, -f VALUE, -o json, -o table, -q, argument 1]
fairlead docker inspect:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --format VALUE, --node VALUE, --output json, --output table, --size, --type
      container, --type image, -f VALUE, -o json, -o table, -s, argument 1, argument 1…]
fairlead docker kill:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --fairlead, --force, --node VALUE, --output json, --output table, --signal
      VALUE, -o json, -o table, -s VALUE, argument 1, argument 1…]
fairlead docker logs:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --follow, --node VALUE, --output json, --output table, --since VALUE, --tail
      VALUE, --timestamps, --until VALUE, -f, -n VALUE, -o json, -o table, -t, argument 1]
fairlead docker port:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --node VALUE, --output json, --output table, -o json, -o table, argument
      1, argument 2]
fairlead docker ps:
  needs: []
  takes: [--all, --all-containers, --cluster VALUE, --context VALUE, --filter VALUE, --format VALUE, --last VALUE, --latest,
    --no-trunc, --node VALUE, --output json, --output table, --quiet, --size, -a, -f VALUE, -l, -n VALUE, -o json, -o table,
    -q, -s]
fairlead docker pull:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --node VALUE, --output json, --output table, --quiet, -o json, -o table,
    -q, argument 1]
fairlead docker restart:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --fairlead, --force, --node VALUE, --output json, --output table, --time
      VALUE, --timeout VALUE, -o json, -o table, -t VALUE, argument 1, argument 1…]
fairlead docker rm:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --fairlead, --force, --kill, --node VALUE, --output json, --output table,
    --volumes, -f, -o json, -o table, -v, argument 1, argument 1…]
fairlead docker rmi:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --force, --no-prune, --node VALUE, --output json, --output table, -f, -o
      json, -o table, argument 1, argument 1…]
fairlead docker run:
  needs: [argument 1]
  takes: [--add-host VALUE, --all, --annotation VALUE, --attach VALUE, --blkio-weight VALUE, --cap-add VALUE, --cap-drop VALUE,
    --cgroup-parent VALUE, --cgroupns VALUE, --cidfile VALUE, --cluster VALUE, --context VALUE, --cpu-period VALUE, --cpu-quota
      VALUE, --cpu-shares VALUE, --cpus VALUE, --cpuset-cpus VALUE, --cpuset-mems VALUE, --detach, --detach-keys VALUE, --device
      VALUE, --device-cgroup-rule VALUE, --dns VALUE, --dns-opt VALUE, --dns-option VALUE, --dns-search VALUE, --domainname
      VALUE, --entrypoint VALUE, --env VALUE, --env-file VALUE, --expose VALUE, --gpus VALUE, --group-add VALUE, --health-cmd
      VALUE, --health-interval VALUE, --health-retries VALUE, --health-start-period VALUE, --health-timeout VALUE, --hostname
      VALUE, --init, --interactive, --ip VALUE, --ip6 VALUE, --ipc VALUE, --label VALUE, --label-file VALUE, --link VALUE,
    --log-driver VALUE, --log-opt VALUE, --mac-address VALUE, --memory VALUE, --memory-reservation VALUE, --memory-swap VALUE,
    --memory-swappiness VALUE, --mount VALUE, --name VALUE, --net VALUE, --net-alias VALUE, --network VALUE, --network-alias
      VALUE, --no-healthcheck, --node VALUE, --oom-kill-disable, --oom-score-adj VALUE, --output json, --output table, --pid
      VALUE, --pids-limit VALUE, --platform VALUE, --privileged, --publish VALUE, --publish-all, --pull always, --pull missing,
    --pull never, --quiet, --read-only, --restart VALUE, --rm, --runtime VALUE, --security-opt VALUE, --shm-size VALUE, --sig-proxy
      VALUE, --stop-signal VALUE, --stop-timeout VALUE, --storage-opt VALUE, --sysctl VALUE, --tmpfs VALUE, --tty, --ulimit
      VALUE, --user VALUE, --userns VALUE, --uts VALUE, --volume VALUE, --volume-driver VALUE, --volumes-from VALUE, --workdir
      VALUE, -P, -a VALUE, -c VALUE, -d, -e VALUE, -h VALUE, -i, -l VALUE, -m VALUE, -o json, -o table, -p VALUE, -q, -t,
    -u VALUE, -v VALUE, -w VALUE, argument 1, argument 2, argument 2…]
fairlead docker start:
  needs: [argument 1]
  takes: [--all, --attach, --cluster VALUE, --context VALUE, --interactive, --node VALUE, --output json, --output table, -a,
    -i, -o json, -o table, argument 1, argument 1…]
fairlead docker stats:
  needs: []
  takes: [--all, --cluster VALUE, --context VALUE, --format VALUE, --no-stream, --no-trunc, --node VALUE, --output json, --output
      table, -o json, -o table, argument 1, argument 1…]
fairlead docker stop:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --fairlead, --force, --node VALUE, --output json, --output table, --time
      VALUE, --timeout VALUE, -o json, -o table, -t VALUE, argument 1, argument 1…]
fairlead docker tag:
  needs: [argument 1, argument 2]
  takes: [--all, --cluster VALUE, --context VALUE, --node VALUE, --output json, --output table, -o json, -o table, argument
      1, argument 2]
fairlead docker top:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --node VALUE, --output json, --output table, -o json, -o table, argument
      1, argument 2, argument 2…]
fairlead docker version:
  needs: []
  takes: [--all, --cluster VALUE, --context VALUE, --format VALUE, --node VALUE, --output json, --output table, -f VALUE,
    -o json, -o table]
fairlead docker wait:
  needs: [argument 1]
  takes: [--all, --cluster VALUE, --context VALUE, --node VALUE, --output json, --output table, -o json, -o table, argument
      1, argument 1…]
fairlead events:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --follow, --kind VALUE, --last VALUE, --node VALUE, --output json, --output table,
    --output yaml, --without VALUE, -F, -f, -n VALUE, -o json, -o table, -o yaml, argument 1]
fairlead files:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument 1]
fairlead fleet:
  needs: []
  takes: [--context VALUE]
fairlead fleet agents:
  needs: []
  takes: [--context VALUE]
fairlead fleet agents cancel:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead fleet agents status:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, --wait, -o json, -o table, -o yaml]
fairlead fleet agents upgrade:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --dry-run, --image VALUE, --no-wait, --node VALUE, --output json, --output table,
    --output yaml, --yes, -o json, -o table, -o yaml, -y]
fairlead fleet confirm:
  needs: []
  takes: [--allow-removals, --context VALUE, --dry-run, --output json, --output table, --output yaml, --yes, -o json, -o table,
    -o yaml, -y]
fairlead fleet controller:
  needs: []
  takes: [$FAIRLEAD_SSH_CONFIG, --bundle VALUE, --context VALUE, --dry-run, --host VALUE, --images-from source, --images-from
      upstream, --kubernetes VALUE, --output json, --output table, --output yaml, --skip-check VALUE, --ssh-config VALUE,
    --sudo-password-file VALUE, --yes, -o json, -o table, -o yaml, -y]
fairlead fleet controller admin-cert:
  needs: [--context-file, --name]
  takes: [$FAIRLEAD_SSH_CONFIG, --context VALUE, --context-file VALUE, --context-name VALUE, --days VALUE, --dry-run, --host
      VALUE, --key-file VALUE, --name VALUE, --output json, --output table, --output yaml, --passphrase-file VALUE, --role
      admin, --role operator, --role planner, --role viewer, --ssh-config VALUE, --sudo-password-file VALUE, --systemd-credential,
    --ttl VALUE, --yes, -o json, -o table, -o yaml, -y]
fairlead fleet controller backup:
  needs: []
  takes: [$FAIRLEAD_SSH_CONFIG, --context VALUE, --dry-run, --host VALUE, --out VALUE, --output json, --output table, --output
      yaml, --ssh-config VALUE, --sudo-password-file VALUE, --yes, -o json, -o table, -o yaml, -y]
fairlead fleet controller restore:
  needs: []
  takes: [$FAIRLEAD_SSH_CONFIG, --address VALUE, --advertise VALUE, --bundle VALUE, --context VALUE, --dry-run, --from VALUE,
    --host VALUE, --images-from source, --images-from upstream, --key-file VALUE, --kubernetes VALUE, --output json, --output
      table, --output yaml, --passphrase-file VALUE, --s3-addressing-style VALUE, --s3-ca-file VALUE, --s3-credentials-file
      VALUE, --s3-endpoint VALUE, --s3-profile VALUE, --s3-region VALUE, --s3-use-proxy, --skip-check VALUE, --ssh-config
      VALUE, --sudo-password-file VALUE, --systemd-credential, --yes, -o json, -o table, -o yaml, -y]
fairlead fleet controller set-address:
  needs: [argument 1]
  takes: [$FAIRLEAD_SSH_CONFIG, --context VALUE, --dry-run, --host VALUE, --key-file VALUE, --output json, --output table,
    --output yaml, --passphrase-file VALUE, --ssh-config VALUE, --sudo-password-file VALUE, --systemd-credential, --yes, -o
      json, -o table, -o yaml, -y, argument 1]
fairlead fleet controller version:
  needs: []
  takes: [$FAIRLEAD_SSH_CONFIG, --context VALUE, --dry-run, --host VALUE, --output json, --output table, --output yaml, --ssh-config
      VALUE, --sudo-password-file VALUE, --yes, -o json, -o table, -o yaml, -y]
fairlead fleet endpoints:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead fleet files:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument 1]
fairlead fleet metrics:
  needs: []
  takes: [--context VALUE]
fairlead fleet metrics show:
  needs: []
  takes: [--context VALUE]
fairlead fleet metrics token:
  needs: []
  takes: [--context VALUE, --days VALUE, --output json, --output table, --output yaml, --ttl VALUE, -o json, -o table, -o
      yaml]
fairlead fleet rejoin:
  needs: [argument 1]
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument 1]
fairlead fleet rotate-ca:
  needs: []
  takes: [--context VALUE, --dry-run, --force, --no-drop, --output json, --output table, --output yaml, --pause, --pause-before-drop,
    --resume, --status, --undo, --yes, -o json, -o table, -o yaml, -y]
fairlead fleet set-endpoints:
  needs: [argument 1]
  takes: [--context VALUE, --dry-run, --enrol-port VALUE, --enroll-port VALUE, --output json, --output table, --output yaml,
    -o json, -o table, -o yaml, argument 1, argument 1…]
fairlead fleet show:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead fleet support:
  needs: []
  takes: [--context VALUE, --lines VALUE, --max-nodes VALUE, --node VALUE, --out VALUE, --output json, --output table, --output
      yaml, -o json, -o table, -o yaml]
fairlead fleet top:
  needs: []
  takes: [--context VALUE, --find VALUE, --ill, --unhealthy]
fairlead fleet uninstall:
  needs: []
  takes: [$FAIRLEAD_SSH_CONFIG, --context VALUE, --destroy-data, --dry-run, --force, --local, --output json, --output table,
    --output yaml, --ssh-config VALUE, --sudo-password-file VALUE, --yes, -o json, -o table, -o yaml, -y, argument 1, argument
      1…]
fairlead images:
  needs: []
  takes: [--context VALUE]
fairlead images build:
  needs: []
  takes: [--context VALUE, --engine VALUE, --from auto, --from source, --from upstream, --output json, --output table, --output
      yaml, --platform VALUE, --refresh, -o json, -o table, -o yaml, argument 1, argument 1…]
fairlead images bundle:
  needs: []
  takes: [--context VALUE]
fairlead images bundle create:
  needs: []
  takes: [--compress, --context VALUE, --for-lab, --from auto, --from source, --from upstream, --kubernetes VALUE, --no-compress,
    --only VALUE, --out VALUE, --output json, --output table, --output yaml, --platform VALUE, --refresh, --with VALUE, -o
      VALUE]
fairlead images bundle import:
  needs: [argument 1]
  takes: [--context VALUE, --digest VALUE, --output json, --output table, --output yaml, --platform VALUE, -o json, -o table,
    -o yaml, argument 1, argument 2, argument 2…]
fairlead images bundle load:
  needs: [argument 1]
  takes: [--context VALUE, --digest VALUE, --output json, --output table, --output yaml, --platform VALUE, --to VALUE, -o
      json, -o table, -o yaml, argument 1, argument 2, argument 2…]
fairlead images bundle sbom:
  needs: [argument 1]
  takes: [--context VALUE, --out-dir VALUE, --platform VALUE, argument 1, argument 2, argument 2…]
fairlead images bundle show:
  needs: [argument 1]
  takes: [--context VALUE, --output json, --output table, --output yaml, --parts, --platform VALUE, --sources, -o json, -o
      table, -o yaml, argument 1, argument 2, argument 2…]
fairlead images bundle verify:
  needs: [argument 1]
  takes: [--context VALUE, --digest VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument
      1]
fairlead images ls:
  needs: []
  takes: [--all, --context VALUE, --output json, --output name, --output table, --output wide, --output yaml, -a, -o json,
    -o name, -o table, -o wide, -o yaml]
fairlead images prefetch:
  needs: []
  takes: [--context VALUE, --file VALUE, --output json, --output table, --output yaml, -f VALUE, -o json, -o table, -o yaml,
    argument 1]
fairlead images proxy:
  needs: []
  takes: [--context VALUE]
fairlead images proxy set:
  needs: [argument 1]
  takes: [--context VALUE, --no-proxy VALUE, --output json, --output table, --output yaml, --password-file VALUE, --username
      VALUE, -o json, -o table, -o yaml, -u VALUE, argument 1]
fairlead images proxy show:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead images proxy unset:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead images prune:
  needs: []
  takes: [--context VALUE, --dry-run, --output json, --output table, --output yaml, --yes, -o json, -o table, -o yaml, -y]
fairlead images push:
  needs: [argument 1]
  takes: [--as VALUE, --context VALUE, --engine VALUE, --output json, --output table, --output yaml, -o json, -o table, -o
      yaml, argument 1]
fairlead images recipes:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead images registry:
  needs: []
  takes: [--context VALUE]
fairlead images registry ls:
  needs: []
  takes: [--context VALUE, --output json, --output name, --output table, --output wide, --output yaml, -o json, -o name, -o
      table, -o wide, -o yaml]
fairlead images registry rm:
  needs: [argument 1]
  takes: [--context VALUE, --dry-run, --output json, --output table, --output yaml, --yes, -o json, -o table, -o yaml, -y,
    argument 1]
fairlead images registry set:
  needs: [argument 1]
  takes: [--ca-file VALUE, --context VALUE, --mirror VALUE, --output json, --output table, --output yaml, --password-file
      VALUE, --pods, --remove-ca, --username VALUE, -o json, -o table, -o yaml, -u VALUE, argument 1]
fairlead images rm:
  needs: [argument 1]
  takes: [--context VALUE, --dry-run, --force, --output json, --output table, --output yaml, --platform VALUE, --yes, -o json,
    -o table, -o yaml, -y, argument 1, argument 1…]
fairlead images sbom:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --out-dir VALUE, --platform VALUE, argument 1, argument 1…]
fairlead install:
  needs: []
  takes: [$FAIRLEAD_SSH_CONFIG, --acme VALUE, --address VALUE, --bundle VALUE, --cluster VALUE, --context VALUE, --dry-run,
    --file VALUE, --from source, --from upstream, --images-only, --kubernetes VALUE, --node-policy VALUE, --output json, --output
      table, --output yaml, --skip-check VALUE, --ssh-config VALUE, --sudo-password-file VALUE, --upgrade, --web-port VALUE,
    --yes, -f VALUE, -o json, -o table, -o yaml, -y, argument 1, argument 1…]
fairlead kubeconfig:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --exec, --group VALUE, --merge, --out VALUE, --output json, --output table, --output
      yaml, --read-only, --static, --tenant VALUE, --ttl VALUE, --user VALUE, -o json, -o table, -o yaml, argument 1]
fairlead kubeconfigs:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --output json, --output name, --output table, --output wide, --output yaml, --user
      VALUE, -o json, -o name, -o table, -o wide, -o yaml, argument 1]
fairlead lab:
  needs: []
  takes: [--context VALUE]
fairlead lab cache:
  needs: []
  takes: [--clear, --context VALUE, --output json, --output table, --output yaml, --prune, -o json, -o table, -o yaml]
fairlead lab down:
  needs: []
  takes: [--context VALUE, --name VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead lab failover:
  needs: []
  takes: [--context VALUE, --fault freeze, --fault kill, --name VALUE, --output json, --output table, --output yaml, -o json,
    -o table, -o yaml]
fairlead lab servers:
  needs: []
  takes: [--context VALUE, --name VALUE, --output json, --output table, --output yaml, --servers VALUE, -o json, -o table,
    -o yaml]
fairlead lab status:
  needs: []
  takes: [--context VALUE, --name VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead lab up:
  needs: []
  takes: [$FAIRLEAD_BUNDLE, $FAIRLEAD_LAB_ADDONS, $FAIRLEAD_LAB_DOCKER, $FAIRLEAD_LAB_PROFILE, $FAIRLEAD_LAB_RUNTIME, --addons
      all, --addons basic, --addons none, --addons usual, --bundle VALUE, --context VALUE, --control-planes VALUE, --controllers
      VALUE, --docker 26, --docker 29, --dual-stack, --from auto, --from source, --from upstream, --kubernetes VALUE, --name
      VALUE, --output json, --output table, --output yaml, --profile cis, --profile default, --quick, --runtime containerd,
    --runtime docker, --servers VALUE, --skip-check VALUE, --zones VALUE, -o json, -o table, -o yaml]
fairlead lab walk:
  needs: []
  takes: [--context VALUE, --name VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead login:
  needs: []
  takes: [--browser, --context VALUE, --device, --force, --invitation, --name VALUE, --output json, --output table, --output
      yaml, --port VALUE, --role admin, --role operator, --role planner, --role tenant-admin, --role tenant-developer, --role
      tenant-read-only, --role viewer, --tenant VALUE, -o json, -o table, -o yaml, argument 1]
fairlead metrics:
  needs: []
  takes: [--context VALUE]
fairlead metrics show:
  needs: []
  takes: [--context VALUE]
fairlead metrics token:
  needs: []
  takes: [--context VALUE, --days VALUE, --output json, --output table, --output yaml, --ttl VALUE, -o json, -o table, -o
      yaml]
fairlead node:
  needs: []
  takes: [--context VALUE]
fairlead node accept:
  needs: [argument 1]
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument 1, argument
      1…]
fairlead node add:
  needs: [argument 1]
  takes: [$FAIRLEAD_SSH_CONFIG, --address VALUE, --cluster VALUE, --context VALUE, --dry-run, --label VALUE, --node-policy
      VALUE, --output json, --output table, --output yaml, --skip-check VALUE, --ssh-config VALUE, --sudo-password-file VALUE,
    --yes, -o json, -o table, -o yaml, -y, argument 1, argument 1…]
fairlead node approve:
  needs: [argument 1]
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument 1, argument
      1…]
fairlead node check:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, --role control-plane, --role worker, -o json, -o
      table, -o yaml, argument 1, argument 1…]
fairlead node cordon:
  needs: [argument 1]
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument 1, argument
      1…]
fairlead node drain:
  needs: [argument 1]
  takes: [--context VALUE, --deadline VALUE, --drain-timeout VALUE, --dry-run, --output json, --output table, --output yaml,
    --yes, -o json, -o table, -o yaml, -y, argument 1, argument 1…]
fairlead node forget:
  needs: [argument 1]
  takes: [--context VALUE, --dry-run, --output json, --output table, --output yaml, --yes VALUE, -o json, -o table, -o yaml,
    -y VALUE, argument 1]
fairlead node label:
  needs: [argument 1, argument 2]
  takes: [--context VALUE, --dry-run, --no-wait, --output json, --output table, --output yaml, --skip-check VALUE, --wait,
    --yes VALUE, -o json, -o table, -o yaml, -y VALUE, argument 1, argument 2, argument 2…]
fairlead node ls:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --output json, --output name, --output table, --output wide, --output yaml, -o
      json, -o name, -o table, -o wide, -o yaml, argument 1]
fairlead node pending:
  needs: []
  takes: [--context VALUE, --output json, --output name, --output table, --output wide, --output yaml, -o json, -o name, -o
      table, -o wide, -o yaml]
fairlead node provision:
  needs: [argument 1]
  takes: [--approve, --cluster VALUE, --context VALUE, --count VALUE, --label VALUE, --out VALUE, --ttl VALUE, argument 1]
fairlead node reboot:
  needs: []
  takes: [--allow-outage, --cancel, --cluster VALUE, --context VALUE, --drain-timeout VALUE, --dry-run, --if-required, --no-drain,
    --no-wait, --output json, --output table, --output yaml, --wait, --yes, -o json, -o table, -o yaml, -y, argument 1, argument
      1…]
fairlead node reconnect:
  needs: [argument 1]
  takes: [$FAIRLEAD_SSH_CONFIG, --context VALUE, --dry-run, --output json, --output table, --output yaml, --ssh-config VALUE,
    --sudo-password-file VALUE, --yes, -o json, -o table, -o yaml, -y, argument 1, argument 1…]
fairlead node refuse:
  needs: [argument 1]
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument 1, argument
      1…]
fairlead node reject:
  needs: [argument 1]
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument 1, argument
      1…]
fairlead node remove:
  needs: [argument 1]
  takes: [--context VALUE, --deadline VALUE, --drain-timeout VALUE, --dry-run, --no-drain, --no-wait, --output json, --output
      table, --output yaml, --wait, --yes VALUE, -o json, -o table, -o yaml, -y VALUE, argument 1]
fairlead node replace:
  needs: [argument 1]
  takes: [$FAIRLEAD_SSH_CONFIG, --context VALUE, --controller-host VALUE, --dry-run, --file VALUE, --handover, --host VALUE,
    --move-volumes, --no-handover, --no-move-volumes, --no-wait, --output json, --output table, --output yaml, --skip-check
      VALUE, --ssh-config VALUE, --sudo-password-file VALUE, --wait, --with VALUE, --yes VALUE, -f VALUE, -o json, -o table,
    -o yaml, -y VALUE, argument 1]
fairlead node show:
  needs: [argument 1]
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument 1]
fairlead node token:
  needs: []
  takes: [--context VALUE]
fairlead node token create:
  needs: []
  takes: [--approve, --cluster VALUE, --context VALUE, --count VALUE, --label VALUE, --long, --output json, --output table,
    --output yaml, --pool VALUE, --ttl VALUE, -o json, -o table, -o yaml]
fairlead node token ls:
  needs: []
  takes: [--context VALUE, --output json, --output name, --output table, --output wide, --output yaml, -o json, -o name, -o
      table, -o wide, -o yaml]
fairlead node token revoke:
  needs: [argument 1]
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument 1]
fairlead node uncordon:
  needs: [argument 1]
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument 1, argument
      1…]
fairlead node waiting:
  needs: []
  takes: [--context VALUE, --output json, --output name, --output table, --output wide, --output yaml, -o json, -o name, -o
      table, -o wide, -o yaml]
fairlead notify:
  needs: []
  takes: [--context VALUE]
fairlead notify add:
  needs: [argument 1]
  takes: [--context VALUE, --heartbeat, --name VALUE, --output json, --output table, --output yaml, --skip-test, --tenant
      VALUE, -o json, -o table, -o yaml, argument 1]
fairlead notify ls:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead notify rm:
  needs: [argument 1]
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument 1]
fairlead notify silence:
  needs: [argument 1]
  takes: [--cluster VALUE, --code VALUE, --context VALUE, --node VALUE, --output json, --output table, --output yaml, -o json,
    -o table, -o yaml, argument 1]
fairlead notify test:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument 1]
fairlead notify unsilence:
  needs: [argument 1]
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument 1]
fairlead plan:
  needs: []
  takes: [--chart-hooks run, --chart-hooks skip, --context VALUE, --details, --file VALUE, --output json, --output table,
    --output yaml, --skip-check VALUE, -f VALUE, -o json, -o table, -o yaml, argument 1]
fairlead provision:
  needs: [argument 1]
  takes: [--approve, --cluster VALUE, --context VALUE, --count VALUE, --label VALUE, --out VALUE, --ttl VALUE, argument 1]
fairlead proxy:
  needs: []
  takes: [--context VALUE]
fairlead proxy set:
  needs: [argument 1]
  takes: [--context VALUE, --no-proxy VALUE, --output json, --output table, --output yaml, --password-file VALUE, --username
      VALUE, -o json, -o table, -o yaml, -u VALUE, argument 1]
fairlead proxy show:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead proxy unset:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead registry:
  needs: []
  takes: [--context VALUE]
fairlead registry ls:
  needs: []
  takes: [--context VALUE, --output json, --output name, --output table, --output wide, --output yaml, -o json, -o name, -o
      table, -o wide, -o yaml]
fairlead registry rm:
  needs: [argument 1]
  takes: [--context VALUE, --dry-run, --output json, --output table, --output yaml, --yes, -o json, -o table, -o yaml, -y,
    argument 1]
fairlead registry set:
  needs: [argument 1]
  takes: [--ca-file VALUE, --context VALUE, --mirror VALUE, --output json, --output table, --output yaml, --password-file
      VALUE, --pods, --remove-ca, --username VALUE, -o json, -o table, -o yaml, -u VALUE, argument 1]
fairlead rehearse:
  needs: []
  takes: [--context VALUE, --file VALUE, --output json, --output table, --output yaml, --snapshot VALUE, -f VALUE, -o json,
    -o table, -o yaml, argument 1]
fairlead restore:
  needs: []
  takes: [$FAIRLEAD_SSH_CONFIG, --allow-no-copy, --assume-stopped, --context VALUE, --dry-run, --host VALUE, --ignore-unreachable,
    --key-file VALUE, --lost VALUE, --output json, --output table, --output yaml, --skip-check VALUE, --ssh-config VALUE,
    --sudo-password-file VALUE, --with VALUE, --yes, -o json, -o table, -o yaml, -y]
fairlead rollout:
  needs: []
  takes: [--context VALUE]
fairlead rollout cancel:
  needs: []
  takes: [--agents, --cluster VALUE, --context VALUE, --fleet-ca, --no-wait, --output json, --output table, --output yaml,
    --wait, -o json, -o table, -o yaml, argument 1]
fairlead rollout confirm:
  needs: []
  takes: [--agents, --cluster VALUE, --context VALUE, --dry-run, --fleet-ca, --no-wait, --output json, --output table, --output
      yaml, --restore, --wait, --yes, -o json, -o table, -o yaml, -y, argument 1]
fairlead rollout history:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --output json, --output table, --output yaml, --revision VALUE, -o json, -o table,
    -o yaml, argument 1]
fairlead rollout pause:
  needs: []
  takes: [--agents, --cluster VALUE, --context VALUE, --fleet-ca, --output json, --output table, --output yaml, -o json, -o
      table, -o yaml, argument 1]
fairlead rollout resume:
  needs: []
  takes: [--agents, --cluster VALUE, --context VALUE, --dry-run, --fleet-ca, --no-approve, --no-wait, --output json, --output
      table, --output yaml, --skip-workloads, --wait, --yes, -o json, -o table, -o yaml, -y, argument 1]
fairlead rollout status:
  needs: []
  takes: [--agents, --cluster VALUE, --context VALUE, --fleet-ca, --output json, --output table, --output yaml, --wait, -o
      json, -o table, -o yaml, argument 1]
fairlead rollout undo:
  needs: []
  takes: [--agents, --chart-hooks run, --chart-hooks skip, --cluster VALUE, --context VALUE, --dry-run, --fleet-ca, --no-wait,
    --output json, --output table, --output yaml, --restore, --skip-check VALUE, --to VALUE, --to-revision VALUE, --wait,
    --yes, -o json, -o table, -o yaml, -y, argument 1]
fairlead secrets:
  needs: []
  takes: [--context VALUE]
fairlead secrets rotate-key:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --dry-run, --no-wait, --output json, --output table, --output yaml, --pause-before-drop,
    --wait, --yes VALUE, -o json, -o table, -o yaml, -y VALUE, argument 1]
fairlead snapshot:
  needs: []
  takes: [--context VALUE]
fairlead snapshot confirm:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --dry-run, --output json, --output table, --output yaml, --yes, -o json, -o table,
    -o yaml, -y, argument 1]
fairlead snapshot create:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --out VALUE, --output json, --output table, --output yaml, -o json, -o table,
    -o yaml, argument 1]
fairlead snapshot export:
  needs: [--out, argument 1]
  takes: [--context VALUE, --keys-out VALUE, --out VALUE, --output json, --output table, --output yaml, -o json, -o table,
    -o yaml, argument 1]
fairlead snapshot import:
  needs: [argument 1]
  takes: [--cluster VALUE, --context VALUE, --keys VALUE, --output json, --output table, --output yaml, -o json, -o table,
    -o yaml, argument 1]
fairlead snapshot ls:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --output json, --output name, --output table, --output wide, --output yaml, -o
      json, -o name, -o table, -o wide, -o yaml, argument 1]
fairlead snapshot restore:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --dry-run, --from-file VALUE, --no-wait, --output json, --output table, --output
      yaml, --prune, --skip-reconciliation, --volumes, --wait, --yes VALUE, -o json, -o table, -o yaml, -y VALUE, argument
      1]
fairlead snapshot rm:
  needs: [argument 1]
  takes: [--context VALUE, --dry-run, --output json, --output table, --output yaml, --yes VALUE, -o json, -o table, -o yaml,
    -y VALUE, argument 1]
fairlead snapshot undo:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --dry-run, --no-wait, --output json, --output table, --output yaml, --wait, --yes
      VALUE, -o json, -o table, -o yaml, -y VALUE, argument 1]
fairlead snapshot verify:
  needs: [argument 1]
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument 1]
fairlead sso:
  needs: []
  takes: [--context VALUE]
fairlead sso allow:
  needs: [argument 1]
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument 1]
fairlead sso set:
  needs: [--client-id, --group, argument 1]
  takes: [--ca-file VALUE, --client-id VALUE, --client-secret-file VALUE, --context VALUE, --group VALUE, --groups-claim VALUE,
    --keep-client-secret, --output json, --output table, --output yaml, --scope VALUE, --session-ttl VALUE, --username-claim
      VALUE, -o json, -o table, -o yaml, argument 1]
fairlead sso show:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead sso unset:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead status:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --decline VALUE, --output json, --output table, --output yaml, --watch, -o json,
    -o table, -o yaml, -w, argument 1]
fairlead support:
  needs: []
  takes: [--context VALUE, --lines VALUE, --max-nodes VALUE, --node VALUE, --out VALUE, --output json, --output table, --output
      yaml, -o json, -o table, -o yaml]
fairlead tenant:
  needs: []
  takes: [--context VALUE]
fairlead tenant ls:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --output json, --output name, --output table, --output wide, --output yaml, -o
      json, -o name, -o table, -o wide, -o yaml]
fairlead tenant usage:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --daily, --month VALUE, --output csv, --output json, --output table, --output
      yaml, -o csv, -o json, -o table, -o yaml, argument 1]
fairlead token:
  needs: []
  takes: [--context VALUE]
fairlead token create:
  needs: []
  takes: [--approve, --cluster VALUE, --context VALUE, --count VALUE, --label VALUE, --long, --output json, --output table,
    --output yaml, --pool VALUE, --ttl VALUE, -o json, -o table, -o yaml]
fairlead token ls:
  needs: []
  takes: [--context VALUE, --output json, --output name, --output table, --output wide, --output yaml, -o json, -o name, -o
      table, -o wide, -o yaml]
fairlead token revoke:
  needs: [argument 1]
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument 1]
fairlead top:
  needs: []
  takes: [--context VALUE, --find VALUE, --ill, --unhealthy]
fairlead tunnel:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --listen VALUE, argument 1]
fairlead uninstall:
  needs: []
  takes: [$FAIRLEAD_SSH_CONFIG, --context VALUE, --destroy-data, --dry-run, --force, --local, --output json, --output table,
    --output yaml, --ssh-config VALUE, --sudo-password-file VALUE, --yes, -o json, -o table, -o yaml, -y, argument 1, argument
      1…]
fairlead update:
  needs: []
  takes: [$FAIRLEAD_SSH_CONFIG, --bundle VALUE, --check, --cluster VALUE, --context VALUE, --daily-check, --dry-run, --file
      VALUE, --from source, --from upstream, --host VALUE, --kubernetes VALUE, --no-daily-check, --only VALUE, --output json,
    --output table, --output yaml, --rebuild, --skip-check VALUE, --ssh-config VALUE, --sudo-password-file VALUE, --yes, -f
      VALUE, -o json, -o table, -o yaml, -y, argument 1]
fairlead user:
  needs: []
  takes: [--context VALUE]
fairlead user audit:
  needs: []
  takes: [--context VALUE]
fairlead user audit follow:
  needs: []
  takes: [--after VALUE, --context VALUE, --output json, --output table, --output yaml, --user VALUE, -o json, -o table, -o
      yaml]
fairlead user audit ls:
  needs: []
  takes: [--all, --context VALUE, --last VALUE, --output json, --output table, --output yaml, --user VALUE, -n VALUE, -o json,
    -o table, -o yaml]
fairlead user audit verify:
  needs: []
  takes: [--context VALUE, --file VALUE, --output json, --output table, --output yaml, -f VALUE, -o json, -o table, -o yaml]
fairlead user context:
  needs: []
  takes: [--context VALUE]
fairlead user context ls:
  needs: []
  takes: [--context VALUE, --output json, --output name, --output table, --output wide, --output yaml, -o json, -o name, -o
      table, -o wide, -o yaml]
fairlead user context rm:
  needs: [argument 1]
  takes: [--context VALUE, --dry-run, --output json, --output table, --output yaml, --yes, -o json, -o table, -o yaml, -y,
    argument 1]
fairlead user context show:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument 1]
fairlead user context use:
  needs: [argument 1]
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument 1]
fairlead user create:
  needs: [--out, argument 1]
  takes: [--cluster VALUE, --context VALUE, --domain VALUE, --dry-run, --file VALUE, --out VALUE, --output json, --output
      table, --output yaml, --project VALUE, --role admin, --role developer, --role operator, --role planner, --role read-only,
    --role tenant-admin, --role tenant-developer, --role tenant-read-only, --role viewer, --tenant VALUE, --ttl VALUE, --yes,
    -f VALUE, -o json, -o table, -o yaml, -p VALUE, -y, argument 1]
fairlead user invite:
  needs: [argument 1]
  takes: [--cluster VALUE, --context VALUE, --output json, --output table, --output yaml, --role admin, --role developer,
    --role operator, --role planner, --role read-only, --role tenant-admin, --role tenant-developer, --role tenant-read-only,
    --role viewer, --tenant VALUE, --ttl VALUE, -o json, -o table, -o yaml, argument 1]
fairlead user ls:
  needs: []
  takes: [--context VALUE, --output json, --output name, --output table, --output wide, --output yaml, -o json, -o name, -o
      table, -o wide, -o yaml]
fairlead user revoke:
  needs: [argument 1]
  takes: [--cluster VALUE, --context VALUE, --dry-run, --keep-credentials, --output json, --output table, --output yaml, --tenant
      VALUE, --unseen, --yes, -o json, -o table, -o yaml, -y, argument 1]
fairlead user sso:
  needs: []
  takes: [--context VALUE]
fairlead user sso allow:
  needs: [argument 1]
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument 1]
fairlead user sso set:
  needs: [--client-id, --group, argument 1]
  takes: [--ca-file VALUE, --client-id VALUE, --client-secret-file VALUE, --context VALUE, --group VALUE, --groups-claim VALUE,
    --keep-client-secret, --output json, --output table, --output yaml, --scope VALUE, --session-ttl VALUE, --username-claim
      VALUE, -o json, -o table, -o yaml, argument 1]
fairlead user sso show:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead user sso unset:
  needs: []
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead version:
  needs: []
  takes: [--client, --context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml]
fairlead volume:
  needs: []
  takes: [--context VALUE]
fairlead volume backup:
  needs: []
  takes: [--all, --cluster VALUE, --context VALUE, --copy, --dry-run, --no-wait, --output json, --output table, --output yaml,
    --wait, --yes, -o json, -o table, -o yaml, -y, argument 1, argument 1…]
fairlead volume confirm:
  needs: [argument 1]
  takes: [--cluster VALUE, --context VALUE, --dry-run, --no-wait, --output json, --output table, --output yaml, --wait, --yes,
    -o json, -o table, -o yaml, -y, argument 1]
fairlead volume delete-backups:
  needs: []
  takes: [--all, --before-restore, --cluster VALUE, --context VALUE, --dry-run, --output json, --output table, --output yaml,
    --volume VALUE, --yes, -o json, -o table, -o yaml, -y, argument 1]
fairlead volume ls:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --output json, --output name, --output table, --output wide, --output yaml, --wait,
    -o json, -o name, -o table, -o wide, -o yaml, argument 1]
fairlead volume move:
  needs: [--to, argument 1]
  takes: [--cluster VALUE, --context VALUE, --dry-run, --no-wait, --output json, --output table, --output yaml, --to VALUE,
    --wait, --yes, -o json, -o table, -o yaml, -y, argument 1]
fairlead volume password:
  needs: [argument 1]
  takes: [--backup VALUE, --cluster VALUE, --context VALUE, --output json, --output table, --output yaml, -o json, -o table,
    -o yaml, argument 1]
fairlead volume restore:
  needs: []
  takes: [--backup VALUE, --cluster VALUE, --context VALUE, --dry-run, --empty VALUE, --ignore-s3, --ignore-unreachable, --missing,
    --no-wait, --node VALUE, --only, --output json, --output table, --output yaml, --skip-damaged, --to VALUE, --wait, --yes,
    -o json, -o table, -o yaml, -y, argument 1]
fairlead volume undo:
  needs: [argument 1]
  takes: [--cluster VALUE, --context VALUE, --dry-run, --no-wait, --output json, --output table, --output yaml, --wait, --yes,
    -o json, -o table, -o yaml, -y, argument 1]
fairlead web:
  needs: []
  takes: [--browser, --context VALUE, --days VALUE, --local, --no-browser, --port VALUE, --remote, --role admin, --role operator,
    --role planner, --role tenant-admin, --role tenant-developer, --role tenant-read-only, --role viewer, --ttl VALUE]
fairlead web authority:
  needs: []
  takes: [--context VALUE]
fairlead web ca:
  needs: []
  takes: [--context VALUE]
fairlead web ls:
  needs: []
  takes: [--context VALUE, --output json, --output name, --output table, --output wide, --output yaml, -o json, -o name, -o
      table, -o wide, -o yaml]
fairlead web revoke:
  needs: [argument 1]
  takes: [--context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument 1]
fairlead why:
  needs: []
  takes: [--cluster VALUE, --context VALUE, --output json, --output table, --output yaml, -o json, -o table, -o yaml, argument
      1, argument 1…]
fairlead-agent:
  needs: []
  takes: []
fairlead-agent run:
  needs: [--controller]
  takes: [--address VALUE, --controller VALUE, --docker VALUE, --dry-run, --host-root VALUE, --state VALUE]
fairlead-agent update:
  needs: [--docker, --state]
  takes: [--docker VALUE, --state VALUE]
fairlead-agent version:
  needs: []
  takes: []
fairlead-controller:
  needs: []
  takes: []
fairlead-controller admin-cert:
  needs: [--name]
  takes: [--context-file VALUE, --context-name VALUE, --data VALUE, --database-url-file VALUE, --days VALUE, --key-file VALUE,
    --name VALUE, --passphrase-file VALUE, --role admin, --role operator, --role planner, --role viewer, --systemd-credential,
    --ttl VALUE]
fairlead-controller backup:
  needs: []
  takes: [--data VALUE, --database-url-file VALUE, --out VALUE]
fairlead-controller final-backup:
  needs: [--after, --out]
  takes: [--after VALUE, --data VALUE, --out VALUE]
fairlead-controller init:
  needs: [--address]
  takes: [--address VALUE, --context-file VALUE, --context-name VALUE, --data VALUE, --database-url-file VALUE, --enrol-port
      VALUE, --enroll-port VALUE, --fleet-port VALUE, --key-file VALUE, --name VALUE, --passphrase-file VALUE, --systemd-credential]
fairlead-controller restore:
  needs: [--from]
  takes: [--address VALUE, --advertise VALUE, --data VALUE, --database-url-file VALUE, --drill, --from VALUE, --key-file VALUE,
    --passphrase-file VALUE, --s3-addressing-style VALUE, --s3-ca-file VALUE, --s3-credentials-file VALUE, --s3-endpoint VALUE,
    --s3-profile VALUE, --s3-region VALUE, --s3-use-proxy, --systemd-credential]
fairlead-controller send-notifications:
  needs: [argument 1]
  takes: [argument 1]
fairlead-controller serve:
  needs: []
  takes: [--advertise-address VALUE, --data VALUE, --database-url-file VALUE, --enrol-port VALUE, --enroll-port VALUE, --fleet-port
      VALUE, --health-port VALUE, --init-address VALUE, --init-context-file VALUE, --key-file VALUE, --listen VALUE, --log-format
      console, --log-format json, --name VALUE, --passphrase-file VALUE, --registry VALUE, --registry-port VALUE, --shared-dir
      VALUE, --systemd-credential, --web-certificate VALUE, --web-host VALUE, --web-key VALUE, --web-port VALUE]
fairlead-controller set-address:
  needs: [argument 1]
  takes: [--data VALUE, --key-file VALUE, --passphrase-file VALUE, --systemd-credential, argument 1]
fairlead-controller take-over:
  needs: []
  takes: [--address VALUE, --agent-state VALUE, --data VALUE, --key-file VALUE, --passphrase-file VALUE, --systemd-credential]
fairlead-controller update-dns:
  needs: [argument 1]
  takes: [argument 1]
fairlead-controller version:
  needs: []
  takes: []
