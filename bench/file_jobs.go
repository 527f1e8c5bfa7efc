package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
)

// fileJobs compare weir with GNU parallel at running one command for each file. The command only copies its file, so the
// jobs measure what each tool adds.
func fileJobs() []benchJob {
	local := benchJob{
		name: "200 files of 5 MB",
		files: pipelineFiles("in -> copy -> out", `
  in:   {tap: {glob: 'blobs/*'}, records: file}
  copy: {sh: 'cp "$WEIR_INPUT" "$WEIR_OUTPUT/"', input: path, output: files}
  out:  {sink: {directory: copies}}`),
		setup:     "mkdir -p blobs; for n in $(seq 200); do [ -s blobs/$n ] || head -c 5000000 /dev/urandom >blobs/$n; done",
		beforeRun: "rm -rf copies; mkdir copies; sync",
		afterRun:  "cksum copies/* >out; rm -r copies",
		tools: []tool{
			weirRunTool,
			{"parallel", "parallel", "parallel --will-cite cp {} copies/ ::: blobs/*", 0},
			// Unlike cp, weir has made each result durable when it ends.
			{"parallel, and sync", "parallel", "parallel --will-cite cp {} copies/ ::: blobs/* && sync copies/*", 1.2},
		},
	}
	const useLocalSSH = `PATH="$PWD/ssh:$PATH" `
	remote := local
	remote.name, remote.requiredProgram, remote.startServer = local.name+" over ssh", "sshd", startSSHServer
	// parallel runs without --cleanup, which removes directories that its other jobs are about to use.
	remote.beforeRun = "rm -rf ssh/work/*; " + local.beforeRun
	remote.tools = []tool{
		{"weir run --on", "weir", useLocalSSH + "weir run weir.yaml --on 127.0.0.1", 0},
		{"parallel --sshlogin", "rsync", useLocalSSH + `parallel --will-cite --sshlogin 127.0.0.1 --controlmaster --workdir "$PWD/ssh/work" \
			--transferfile {} --return copies/{/} 'mkdir -p copies; cp {} copies/' ::: blobs/*`, 0.7},
	}
	if !canIsolateMounts() {
		remote.name += ", with a shared disk"
	}
	return append([]benchJob{local, remote}, perInputJobs()...)
}

// perInputJobs measure what {input} in a sink's name costs.
func perInputJobs() []benchJob {
	const run = "weir run weir.yaml --data-dir out.state"
	small := benchJob{
		name: "2,000 small files with {input}",
		files: pipelineFiles("in -> out", `
  in:  {tap: {glob: 'days/*'}}
  out: {sink: {file: 'copies/{input}.jsonl'}}`),
		setup:     "rm -rf days; mkdir days; seq 40000 | split -a 4 -l 20 - days/",
		beforeRun: "rm -rf copies; mkdir copies; sync",
		afterRun:  "cat copies/* >out; rm -r copies",
		tools: []tool{
			{"weir run", "weir", run, 0},
			{"weir with records: file", "weir", "weir run whole.yaml --data-dir out.state", 1.5},
		},
	}
	small.files["whole.yaml"] = pipelineFiles("in -> out", `
  in:  {tap: {glob: 'days/*'}, records: file}
  out: {sink: {directory: copies}}`)["weir.yaml"]

	// Each reader may hold a file open, so the limit grows with the processors, but not with the inputs.
	many := small
	many.name, many.setup = "20,000 files with {input} and few descriptors", "rm -rf days; mkdir days; seq 20000 | split -a 4 -l 1 - days/"
	many.afterRun = "find copies -name '*.jsonl' -exec cat {} + >out; rm -r copies; [ $(wc -l <out) = 20000 ]"
	many.tools = []tool{{"weir run", "weir", "ulimit -n $((48 + 2 * $(getconf _NPROCESSORS_ONLN))); " + run, 0}}

	large := benchJob{
		name: "one large file with {input}",
		files: pipelineFiles("in -> short -> out", `
  in:    {tap: {file: in.jsonl}}
  short: {jq: '{url, status, ms}'}
  out:   {sink: {file: 'copies/${name}.jsonl'}}`),
		beforeRun: small.beforeRun,
		afterRun:  "mv copies/in.jsonl out; rm -r copies",
		tools: []tool{
			{"weir run", "weir", run + " --set 'name={input}'", 0},
			{"weir with a fixed name", "weir", run + " --set name=in", 1.1},
		},
	}
	return []benchJob{small, many, large}
}

func canIsolateMounts() bool { return exec.Command("unshare", "--mount", "true").Run() == nil }

// sshServerScript starts an sshd on the loopback port $port, which accepts only a new key. It also writes ssh/ssh, a client
// for that server. As root, sshd needs the directory /run/sshd.
//
// The server gets a mount namespace that hides the inputs from it, and its cache from the client. Otherwise weir would use the
// files in place, and transfer nothing. HOME is replaced so that no login pays for the user's shell profile.
const sshServerScript = `set -e; rm -rf ssh; mkdir -p blobs ssh/work ssh/empty ssh/cache ssh/private; cd ssh
[ "$(id -u)" != 0 ] || mkdir -p /run/sshd
ssh-keygen -q -t ed25519 -N '' -f key
echo "[127.0.0.1]:$port $(cat key.pub)" >known_hosts
cat >ssh <<END
#!/bin/sh
exec "$(command -v ssh)" -F /dev/null -p $port -i "$PWD/key" -o IdentitiesOnly=yes -o UserKnownHostsFile="$PWD/known_hosts" "\$@"
END
chmod +x ssh
cat >sshd_config <<END
ListenAddress 127.0.0.1:$port
HostKey "$PWD/key"
AuthorizedKeysFile "$PWD/key.pub"
AuthenticationMethods publickey
PidFile "$PWD/pid"
StrictModes no
SetEnv "XDG_CACHE_HOME=$PWD/cache" "HOME=$PWD/work"
END
set -- "$(command -v sshd)" -f "$PWD/sshd_config"
$isolated && set -- unshare --mount sh -ec 'mount --bind empty ../blobs; mount --bind private cache; exec "$@"' sh "$@"
"$@"
./ssh -o ConnectionAttempts=10 127.0.0.1 true`

// startSSHServer runs sshServerScript in dir, on a free port.
func startSSHServer(_ context.Context, dir string) (stop func(), err error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	stop = func() {
		_, _ = runShell(dir, `kill "$(cat ssh/pid)"`) // The server may never have started.
		_ = os.RemoveAll(filepath.Join(dir, "ssh"))   // The next start tries again.
	}
	closeErr := listener.Close()
	_, err = runShell(dir, fmt.Sprintf("port=%d isolated=%t; %s", listener.Addr().(*net.TCPAddr).Port, canIsolateMounts(), sshServerScript))
	if err = errors.Join(err, closeErr); err != nil {
		stop()
		return nil, err
	}
	return stop, nil
}
