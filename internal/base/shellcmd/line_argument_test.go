package shellcmd

import (
	"os/exec"
	"strings"
	"testing"
)

// lineCommands maps a command to its output, in which L stands for the line, or to "" if the command is rejected.
var lineCommands = map[string]string{
	`printf '<%s>' {} "{}" '{}' x{}.gz "a {}b" 'a {}b'`: "<L><L><L><xL.gz><a Lb><a Lb>",
	`printf '<%s>' a; # comment {}`:                     "<a><L>",
	`printf '<%s>' \{} "$1"`:                            "<{}><L>",
	"printf '<%s>' \"$(printf %s {})`printf %s {}`\"":   "<LL>",
	`f() { printf '<%s>' {}; }; f x; cat`:               "<L>",
	`env sh -ec "printf '<%s>' {} '{}'"`:                "<L><L>",
	`sh -c 'printf "<%s>" "$0"' {}`:                     "<L>",
	`eval echo {}`:                                      "",
	`sh -c "echo $HOME {}"`:                             "",
	`mv {} {.}.txt`:                                     "",
	"cat <<E\n{}\nE":                                    "",
	`(true)`:                                            "",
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
