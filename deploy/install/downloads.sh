# Tests whether the server can download the inputs of a build. Changes nothing.
probe_seconds=15
probe_bytes=65536 # enough for headers and a registry's token

# Print the server's own settings that redirect a build's downloads, as KEY=VALUE lines without credentials.
print_download_settings() {
  set +e
  if has_program curl || has_program python3; then echo can_probe=1; fi
  env | grep -E '^(FAIRLEAD_[A-Z]+_MIRROR|GOPROXY)=' | sed -e 's#//[^/]*@#//#g' -e 's#//[^/:,|]*:[^,|]*@#//#g' -e 's#[^/=,|]*@##g'
  grep -qs '^GOPROXY=' "${HOME:-/root}/.config/go/env" && echo has_go_settings=1
  { env; cat /etc/pip.conf /etc/xdg/pip/pip.conf "${HOME:-/root}/.pip/pip.conf" "${HOME:-/root}/.config/pip/pip.conf"; } 2>/dev/null |
    grep -Eiq '^(pip_)?(index.url|no.index|proxy|config_file) *[=:]' && echo has_pip_settings=1
  grep -qs '"proxies"' "${HOME:-/root}/.docker/config.json" && echo has_container_proxy=1
  # The build installs the public CAs together with Python.
  [ -s /etc/ssl/certs/ca-certificates.crt ] && echo has_public_cas=1
  printf 'docker_info=%s\n' "$(docker info --format '{{json .}}' 2>/dev/null)"
}

# These two functions print credentials.
read_docker_config() { cat "${DOCKER_CONFIG:-${HOME:-/root}/.docker}/config.json" 2>/dev/null || true; }
query_credential_helper() { printf %s "$2" | timeout 60 "docker-credential-$1" get 2>/dev/null || true; }

# Standard input is a configuration file of curl. Print the response with its headers, or dns, tls, timeout or connection.
request_with_curl() {
  curl --disable --silent --globoff --include --suppress-connect-headers --max-time $probe_seconds --config -
  case $? in
    0) ;;
    5 | 6) echo dns ;;
    28) echo timeout ;;
    35 | 60 | 77) echo tls ;;
    *) echo connection ;;
  esac
}

# The same without curl. The argument is Python code that defines a `create_connection` with Happy Eyeballs.
request_with_python() {
  python3 -I -c "$1"'
import json, os, socket, ssl, sys, threading, urllib.request
socket.create_connection = create_connection
def finish(result):
    os.write(1, result)
    os._exit(0)
threading.Timer(float(sys.argv[1]), finish, [b"timeout"]).start()
options = [(name, json.loads(value or "null")) for name, _, value in (line.strip().partition(" = ") for line in sys.stdin)]
named = dict(options)
try:
    headers = dict(value.split(": ", 1) for name, value in options if name == "header")
    form = named.get("data-raw", "").encode() or None
    request = urllib.request.Request(named["url"], form, headers, method="HEAD" if "head" in named else None)
    opener = urllib.request.OpenerDirector()
    for handler in (urllib.request.ProxyHandler, urllib.request.HTTPHandler, urllib.request.HTTPSHandler):
        opener.add_handler(handler())
    reply = opener.open(request)
    lines = ["HTTP/1.0 %d" % reply.status, *map(": ".join, reply.headers.items()), "", ""]
    os.write(1, "\r\n".join(lines).encode("latin-1"))
    finish(reply.read(int(sys.argv[2])))
except Exception as error:
    cause = getattr(error, "reason", error)
    finish(b"dns" if isinstance(cause, socket.gaierror) else b"tls" if isinstance(cause, ssl.SSLError) else b"connection")
' $probe_seconds $probe_bytes
}

# Arguments: the code for `request_with_python`, a proxy's URL, "direct" or "default" for the server's environment, and
# curl's configuration. The configuration can contain credentials, so it is never the argument of a program.
send_request() (
  case $2 in
    default) export http_proxy="${http_proxy-${HTTP_PROXY:-}}" ;; # curl ignores the uppercase name
    direct) export no_proxy='*' ;;
    *) unset no_proxy NO_PROXY; export http_proxy="$2" https_proxy="$2" ;;
  esac
  unset all_proxy ALL_PROXY # only curl would use them
  printf '%s\n' "$3" | if has_program curl; then request_with_curl; else request_with_python "$1"; fi
)

# Arguments: the first argument of `send_request`, and then pairs of the others. Print the start of each output in base64.
# A line begins with its pair's number, from 0, and is so short that concurrent writes to a pipe do not mix.
send_requests() {
  set +e
  connector=$1; shift
  number=0
  while [ $# -gt 0 ]; do
    send_request "$connector" "$1" "$2" 2>/dev/null | head -c $probe_bytes | base64 -w 2000 |
      while read -r line; do echo "$number $line"; done &
    number=$((number + 1))
    shift 2
  done
  wait
}
