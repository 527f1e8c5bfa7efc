package systemtest

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"weir/internal/base/shellcmd"
	"weir/internal/failure/exitcode"
	"weir/internal/tier"
)

// shellTemplates has one command template per line. Each group «a¦b» is replaced by a random alternative, innermost
// groups first. The templates deliberately do not say which commands treat lines independently: weir must work that
// out.
const shellTemplates = `
«¦LC_ALL=C ¦env A=b ¦nice ¦command ¦timeout 600 »grep «¦¦-v ¦-i ¦-w ¦-o ¦-a ¦-F ¦-E ¦-x ¦-H »«a¦ab¦7¦'^$'¦.¦'[0-9]$'¦nowhere¦-e a -e 1»
grep «-c¦-n¦-b¦-m 40¦-A 1¦-B 2¦-C1¦-2¦-vc¦-on¦--max-count=3¦-l» «a¦77¦^b¦nowhere»
sed «¦¦-n ¦-E »'«¦¦/a/¦/7/!¦\,b,¦3¦$¦2,90¦/ab/,/7/¦0~7»«s/a/X/«¦g¦2¦p¦I»¦d¦p¦y/ab/ba/¦s/ /\n/g¦s,[,/],;,g¦G¦{s/b*$//;p}¦a more¦i less¦c other»'
sed «¦-n »'«=¦N;s/\n/ /¦$!N;P;D¦h;G¦x¦n;p¦/77/q¦/a/h;/b/G¦:a;s/aa/a/;ta¦/a/s//b/p¦/^$/d¦/b/b;s/^/+/p»'
awk «¦¦-F, ¦-v x=2 ¦-v OFS=: »'«¦¦/a/ ¦NF > 2 ¦$1 > 50 ¦NR % 3 ¦/a/,/7/ ¦!s[$1]++ »{ «¦¦x = $1; ¦x = x + 1; ¦if (/b/) x = NF; ¦$2 = "z"; ¦x = $2; sub(/a/, "b", x); ¦x = split($0, a, "a"); »«print¦print x, $1¦print $NF¦printf "%s|%s\n", x, $2¦printf "%s ", $1¦print length($0) / 2¦print; x = NF» }'
awk '«1¦NF¦END { print NR }¦BEGIN { print "top" } 1¦BEGIN { FS = "," } { print $2 }¦{ FS = ","; print $1 }¦{ getline; print }¦/77/ { exit } 1¦{ for (i = 1; i <= NF; i++) print $i }¦{ s = 0; for (i = 1; i <= NF; i++) s += length($i); print s }¦match($0, /a+/) { print RSTART, RLENGTH }¦/a/ { match($0, /b/) } { print RSTART }¦BEGIN { ORS = ";" } 1¦BEGIN { RS = "" } { print NF }»'
tr «¦¦-s ¦-c ¦-cs »«a-z¦' '¦'\n'¦'a-z\n'¦'\000-\037'¦', '» «A-Z¦'\n'¦_¦'[\n*]'¦'\n_'»
tr «¦-s ¦-c ¦-cs »«'[:space:]'¦'[:alpha:]'» «'\n'¦_¦'[\n*]'»
tr «-d¦-s¦-cd» «a¦'\r'¦'\n'¦' '¦'[:space:]'¦'[:digit:]\n'¦'[:punct:]'¦'a-z\012'»
tr -«s ' '¦cs a-z» '\n' | «grep .¦sed '/^$/d'¦grep -v '^$'¦cat»
cut «-c 2-9¦-b1,3¦-d ' ' -f «1¦2-¦1,3»«¦ -s¦ --complement»¦-d, -f2¦-f1¦-z -b 1-900»
jq -R «¦-c ¦-r ¦-j ¦-s »'«.¦length¦{a: .}¦split(" ")¦select(length > 9)¦[., (input? // 0)]»'
jq -R«¦c» '{a: ., n: length}' | jq «¦-c ¦-r ¦-s -c »'«.¦length¦[.[]]¦tojson»'
perl -«p¦lp»e '«s/a/b/g¦s/(\w+) /$1,/¦s/\s+$//¦s/^/>/¦s/b*/-/g¦s/\n/ /¦s/^/$. /¦s/[^a]$//»'
perl -«n¦ln»e '«print if /a/¦print unless /7$/¦print unless $s{length()}++¦print if $. % 2»'
cat«¦ -¦ -n¦ -b¦ -s¦ -A¦ -E¦ -T¦ -v»
«fold -w 9¦fold -sw 12¦fold -b -w5¦expand¦expand -t 3¦unexpand -a¦tee¦tee /dev/null¦iconv -f latin1 -t «utf-8¦utf-16 | od -An -tx1»¦tr -cd ' -~\n' | rev»
«sort¦sort -«r¦u¦n¦k2»¦uniq¦uniq -«c¦d»¦tac¦nl¦wc¦wc -l¦head¦head -n «1¦700¦-5»¦head -c 5000¦tail -n «3¦+2»»
«paste - -¦paste -sd,¦fmt -w 30¦base64¦base64 | base64 -d¦od -c¦sha256sum¦md5sum¦cksum¦pr -t -2¦gzip | gzip -d¦gzip -n | wc -c»
tr -cd 'a-z \n' | «xargs¦xargs -n 200 echo¦column -c 60»
awk '{ print length($0) * 1000 }' | «numfmt --to=si¦factor¦numfmt --header --to=iec»
«(grep a; echo end)¦{ echo top; cat; }¦{ read -r top; cut -c 1-5; }¦sh -c 'sed «1d¦s/a/b/» | cat'¦(cd / && tr a b)¦(grep 77 || true)»
head -n 300 | while read -r a b; do «¦n=$((n + 1)); »printf '%s\n' "$n$b"; done
`

var shellPipelineCount = flag.Uint64("shell-pipelines", tier.Size[uint64](25, 2000), "how many pipelines TestPipeEqualsShell draws")

var innermostChoice = regexp.MustCompile(`«[^«»]*»`)

// randomCommand picks a template and resolves its alternatives.
func randomCommand(r *rand.Rand, templates []string) string {
	template := templates[r.IntN(len(templates))]
	for innermostChoice.MatchString(template) {
		template = innermostChoice.ReplaceAllStringFunc(template, func(group string) string {
			choices := strings.Split(group[len("«"):len(group)-len("»")], "¦")
			return choices[r.IntN(len(choices))]
		})
	}
	return template
}

// randomInput generates about 24 KiB of lines, or occasionally none. Repeated lines, empty lines and leading spaces are
// frequent, so that some fall on block boundaries.
func randomInput(r *rand.Rand) []byte {
	if r.IntN(25) == 0 {
		return nil
	}
	words, end := []string{"a", "ab", "aab", "B", "b,a", "7", "77", "120", "x/y", "\t", "", "", "é"}, "\n"
	switch r.IntN(6) {
	case 0:
		end = "\r\n"
	case 1:
		words = append(words, "\xe9t\xff")
	}
	var in, line []byte
	for len(in) < 24<<10 {
		if r.IntN(4) > 0 {
			line = line[:0]
			for range r.IntN(9) {
				line = append(append(line, words[r.IntN(len(words))]...), ' ')
			}
			line = bytes.TrimSuffix(line, []byte(" "))
		}
		in = append(append(in, line...), end...)
	}
	if r.IntN(3) == 0 {
		in = append(in, "a last 7"...)
	}
	return in
}

// TestPipeEqualsShell generates pipelines from the tools that weir knows, and checks that "weir pipe" produces the same
// bytes and an equivalent exit code as sh.
func TestPipeEqualsShell(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	tier.Need(t, "sh", "awk", "jq", "perl", "gzip", "iconv", "rev", "column", "numfmt", "timeout")
	seed := append(tier.FreshSeeds(t, 1), 1)[0]
	const shares = 2
	for _, i := range tier.Share(t, shares, tier.Range(0, *shellPipelineCount)) {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			parallelWithNodes(t, 1)
			checkPipeEqualsShell(t, seed, i)
		})
	}
}

func checkPipeEqualsShell(t *testing.T, seed, number uint64) {
	r := rand.New(rand.NewPCG(seed, number))
	templates := strings.Split(strings.TrimSpace(shellTemplates), "\n")
	args := []string{randomCommand(r, templates)}
	for range r.IntN(4) {
		if command := randomCommand(r, templates); r.IntN(2) == 0 {
			args = append(args, command)
		} else {
			args[len(args)-1] += " | " + command
		}
	}
	compressed := r.IntN(15) == 0
	if compressed {
		args = append(args, "gzip -1")
	}
	text, in, locale := strings.Join(args, " | "), filepath.Join(t.TempDir(), "in"), []string{"C", "C.UTF-8"}[r.IntN(2)]
	if err := os.WriteFile(in, randomInput(r), 0o600); err != nil {
		t.Fatal(err)
	}
	want, wantCode, wantStderr := runOnFile(t, in, locale, "sh", "-c", text)
	// With this many processes sharing the minimum memory, a block has about 4 KiB.
	got, code, stderr := runOnFile(t, in, locale, "weir", append([]string{"pipe", "-j", "60", "--memory", "1MiB", "--"}, args...)...)
	if compressed {
		want, got = gunzip(t, want), gunzip(t, got)
	}
	if cs := shellcmd.Commands(nil, text); wantCode == 1 && cs[len(cs)-1].Name == "grep" {
		wantCode = 0 // For weir pipe, a grep without a match is not a failure.
	} else if wantCode != 0 {
		wantCode = exitcode.Failed
	}
	if code != wantCode || !bytes.Equal(got, want) {
		diffAt := 0
		for diffAt < min(len(got), len(want)) && got[diffAt] == want[diffAt] {
			diffAt++
		}
		t.Errorf("WEIR_SEED=%d, LC_ALL=%s, %q differs from byte %d:\nweir: exit %d, %d bytes, %.60q, %s\nsh:   exit %d, %d bytes, %.60q, %s",
			seed, locale, args, diffAt, code, len(got), got[diffAt:], stderr, wantCode, len(want), want[diffAt:], wantStderr)
	}
}

// runOnFile runs a program with the file at path as stdin. It returns stdout, the exit code and the start of stderr.
func runOnFile(t *testing.T, path, locale, program string, args ...string) (out []byte, code int, stderrHead string) {
	in, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdin, cmd.Stderr, cmd.Dir, cmd.Env = in, &stderr, filepath.Dir(path), append(os.Environ(), "LC_ALL="+locale)
	if out, err = cmd.Output(); cmd.ProcessState == nil {
		t.Fatal(err)
	}
	return out, cmd.ProcessState.ExitCode(), fmt.Sprintf("%.300q", stderr.String())
}

func gunzip(t *testing.T, compressed []byte) []byte {
	cmd := exec.Command("gzip", "-d")
	cmd.Stdin = bytes.NewReader(compressed)
	out, err := cmd.Output()
	if err != nil {
		t.Errorf("gzip -d: %v", err)
	}
	return out
}
