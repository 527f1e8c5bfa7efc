# The steps of TestPackage, which runs this in an empty directory, with the repository and the architecture as arguments.
set -euo pipefail
repository=$1 arch=$2 node=
trap 'echo "failed at line $LINENO: $BASH_COMMAND"; cat node.log 2>/dev/null' ERR
trap '[ -z "$node" ] || { kill -9 "$node"; wait; }' EXIT
unset XDG_RUNTIME_DIR

# await COMMAND...: repeats a command until it succeeds, for at most two minutes.
await() {
  for _ in $(seq 600); do
    if "$@" >/dev/null 2>&1; then return; fi
    sleep 0.2
  done
  "$@"
}

echo "== two builds: in a clone, and without git, with another umask and time zone"
git clone -q "file://$repository" clone
make -s -C clone dist TARGETS="linux/$arch"
test -z "$(git -C clone status --porcelain)"
(
  umask 077
  mkdir -p other/place
  git -C clone archive HEAD | tar -x -m --no-same-permissions -C other/place
  TZ=Asia/Tokyo make -s -C other/place dist TARGETS="linux/$arch"
)
diff -r clone/dist other/place/dist
mv clone/dist .
rm -rf clone other
(cd dist && sha256sum -c SHA256SUMS)

echo "== the archive"
mkdir prefix
tar -xzf dist/*.tar.gz -C prefix --strip-components 1
version=$(dpkg-deb -f dist/*.deb Version)
[[ $(prefix/bin/weir version) == "weir $version, "* ]]
for page in prefix/share/man/man1/*.1; do test -z "$(groff -man -Tutf8 -ww -z "$page" 2>&1)"; done

echo "== the package"
# Images for containers tell dpkg to leave out the documents.
install=(dpkg --path-include='/usr/share/*' -i dist/*.deb)
"${install[@]}"
PATH=/usr/bin:/usr/sbin:/bin:/sbin
mapfile -t files < <(dpkg -L weir | grep weir)
cmp /usr/bin/weir prefix/bin/weir
test -z "$(dpkg --verify weir)"
test -s /usr/share/man/man1/weir-cluster-init.1.gz
bash -n /usr/share/bash-completion/completions/weir
unit=/lib/systemd/system/weir.service
systemd-analyze verify $unit 2>&1 | tee verify.log
test ! -s verify.log

echo "== an example, as a user who is not root"
cp -r /usr/share/doc/weir/examples/steps example
chown -R nobody example
nobody=(setpriv --reuid nobody --regid nogroup --clear-groups)
"${nobody[@]}" env -C example weir run weir.yaml
grep '"status":503' example/alerts.jsonl

echo "== the unit's command, as the unit's user"
install -d -o weir -g weir -m 700 /run/weir
weir cluster secret | install -o weir -g weir -m 600 /dev/stdin /var/lib/weir/secret
cat >pipeline.yaml <<'END'
pipeline: p
graph: in -> work -> out
roles:
  in:   {tap: put}
  work: {sh: tr a-z A-Z}
  out:  {sink: {file: /var/lib/weir/out.txt}}
END
chmod 644 pipeline.yaml
printf '%s\n' WEIR_ID=a WEIR_LISTEN=127.0.0.1:0 "WEIR_FILE=$PWD/pipeline.yaml" WEIR_ROLE=work,out >>/etc/default/weir
command=$(sed -n 's/^ExecStart=\(.*\) $WEIR_FLAGS$/\1/p' $unit)
setpriv --reuid weir --regid weir --clear-groups --no-new-privs env -i -C /var/lib/weir "PATH=$PATH" \
  $(grep '^WEIR_' /etc/default/weir) $command 2>node.log &
node=$!
await sh -c 'weir status | grep "1 of 1 voters* alive"'
await sh -c 'echo line | weir put p -'
grep LINE /var/lib/weir/out.txt
[[ $("${nobody[@]}" weir status 2>&1 || true) == *"use sudo"* ]]
kill "$node"
wait "$node"
node=

echo "== an upgrade and a removal keep the settings and the state, and a purge leaves nothing"
"${install[@]}"
dpkg --remove weir
test ! -e /usr/bin/weir
grep -x WEIR_ID=a /etc/default/weir
test -s /var/lib/weir/secret
dpkg --purge weir
for file in "${files[@]}" /var/lib/weir /run/weir; do test ! -e "$file"; done
test -z "$(getent passwd weir; getent group weir)"
