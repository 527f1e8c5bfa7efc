package shellcmd

import (
	"os/exec"
	"strings"
	"testing"
)

// lineCommands maps a command to its output, in which L stands for the line, or to "" if the command is rejected.
var lineCommands = map[string]string{
	`printf '<%s>' {} "{}" '{}' x{}.gz "a {}b" 'a {}b'`:   "<L><L><L><xL.gz><a Lb><a Lb>",
	`printf '<%s>' a; # comment {}`:                       "<a><L>",
	`printf '<%s>' \{} "$1"`:                              "<{}><L>",
	"printf '<%s>' \"$(printf %s {})`printf %s {}`\"":     "<LL>",
	`f() { printf '<%s>' {}; }; f x; cat`:                 "<L>",
	`env sh -ec "printf '<%s>' {} '{}'"`:                  "<L><L>",
	`sh -c 'printf "<%s>" "$0"' {}`:                       "<L>",
	`eval echo {}`:                                        "",
	`sh -c "echo $HOME {}"`:                               "",
	`mv {} {.}.txt`:                                       "",
	"cat <<E\n{}\nE":                                      "",
	`sh -c -- 'printf "<%s>" {}'`:                         "<L>",
	`sh -eo nounset -c -u 'printf "<%s>" {}'`:             "<L>",
	`env printf %s "a/{}?b=1&c" "<$1 >"`:                  "a/L?b=1&c<L >",
	`env sh -c 'printf "<%s>" "$WEIR_ARG"'`:               "<L>",
	`x="a {}"; printf %s "$x" "${#}" 'a{2}' \{1\} "${1}"`: "a L1a{2}{1}L",
	`flock lock -c 'echo {}'`:                             "",
	`flock lock -c "echo $(basename {})"`:                 "",
	`flock lock -c cat\<{}`:                               "",
	`sh -c "flock lock -c 'echo {}'"`:                     "",
	`sh -c 'eval "$0"' 'echo {}'`:                         "",
	`sh script -c 'echo {}'`:                              "",
	`python3 -c 'print("{}")'`:                            "",
	`cp {} page{#}`:                                       "",
	`echo "{%}"`:                                          "",
	`echo '{1}'`:                                          "",
	`echo {2}`:                                            "",
	`sh -c 'echo {2}'`:                                    "",
	`echo {2/.}`:                                          "",
	`echo {-1}`:                                           "",
	`echo {= s/a/b/ =}`:                                   "",
	`(true)`:                                              "",
}

func TestLineStaysData(t *testing.T) {
	const line = ` a  'b" $(echo c); * \n {} ` + "\xff\\"
	for command, want := range lineCommands {
		var got []byte
		script, err := ScriptForLine(command)
		if rejected := err != nil; rejected != (want == "") {
			t.Errorf("%s: got the script %q, %v", command, script, err)
		} else if !rejected {
			sh := exec.Command("sh", "-c", script)
			sh.Stdin = strings.NewReader(line + "\n")
			got, err = sh.CombinedOutput()
		}
		if want = strings.ReplaceAll(want, "L", line); string(got) != want {
			t.Errorf("%s: got %q, %v; want %q", command, got, err, want)
		}
	}
}

func TestInnerShellWithoutTheLineFails(t *testing.T) {
	script, err := ScriptForLine(`env -i sh -c 'echo /data/{}'`)
	if err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("sh", "-c", script).Output(); err == nil {
		t.Errorf("got %q, want a failure", out)
	}
}

func FuzzScriptForLine(f *testing.F) {
	for command := range lineCommands {
		f.Add(command)
	}
	f.Fuzz(func(t *testing.T, command string) {
		if script, err := ScriptForLine(command); err == nil {
			if _, err := SplitStages(script); err != nil {
				t.Errorf("%q gives %q: %v", command, script, err)
			}
		}
	})
}
