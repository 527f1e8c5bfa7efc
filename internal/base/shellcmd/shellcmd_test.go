package shellcmd

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// TestKnownToolScopes checks the command lists below. Each line is one command, which must form a single Stage with the
// scope of its list.
func TestKnownToolScopes(t *testing.T) {
	for want, commands := range map[Scope]string{PerLine: perLineCommands, WholeInput: wholeInputCommands, Unknown: unknownCommands} {
		for command := range strings.SplitSeq(strings.TrimSpace(commands), "\n") {
			command = strings.ReplaceAll(command, "¶", "\n")
			got, err := SplitStages(command)
			if err != nil || len(got) != 1 || got[0].Scope != want || got[0].Text != command || got[0].Why == "" {
				t.Errorf("%s: got %+v, %v, want one stage of scope %d", command, got, err, want)
			}
		}
	}
}

const perLineCommands = `
grep -vi -e a -e -c
grep -oE '[a-z]+' -
grep -- -c
LC_ALL=C /usr/bin/grep x 2>/dev/null
env -u X TZ=UTC nice -n 5 timeout -s KILL 10 stdbuf -oL busybox grep x
sh -c 'grep x | cut -f1'
cd /tmp && grep x
sleep 0.1; cat
grep x || true
rg -r y x
sed 's/1d/$/;s,[,/],N,2g'
sed -n -e '/a/I!{' -e 's/a/b/p' -e '}'
sed '/a/s//b/'
sed ':a;s/aa/a/;ta'
sed ': a s/aa/a/; t a'
xz -z -T 2
sed '/a/a 1,2q'
sed y/abc/nNq/
awk -F, -v n=3 '$2 > n { print $1 / 2, substr($0, 1, n) }'
awk 'BEGIN { FS = OFS = "," } /NR,/ { $1 = "END"; print ($2 > 1) }'
awk '{ s = 0; for (i = 1; i <= NF; i++) s += $i; printf "%d\n", s }'
awk '{ n = split($0, a, ":"); print a[n] }'
awk 'match($0, /a+/) { print substr($0, RSTART, RLENGTH) }'
awk '{ x = $1; gsub(/a/, "b", x); print x }'
tr a-z A-Z
tr -d '\r'
tr -s ' '
tr -c 'a-z' '[\n*]'
tr -cd '[:alpha:]\012'
tr '[:space:]' '\n'
tr -s '[:space:]' '\n' | grep .
cut -d ' ' -f 2-
cat -A
jq -c --arg input -s '{input: .input}'
perl -pe 's/(a)b/$1/g; s/^/x/'
perl -lpe 's/\s+$//'
perl -ne 'print if /a/'
fold -w 7 | expand -t4 | rev
iconv -f latin1 -t utf-8
gzip -9
`

const wholeInputCommands = `
sort | uniq -c | head -3
grep -vc x
grep -A 1 x
grep -2 x
grep x file
grep x --max-count=1
grep -f - x
grep $pattern
grep a*
grep x >out
grep x 2>&1
grep x <in
! grep x
grep x; echo end
read header; cat
set -o pipefail; grep x | cat
bash -o pipefail -c 'grep x | cat'
(jq . | cat)
cat <<E | grep x¶a¶E
./mine >out
echo start; ./mine
while read l; do echo "$l"; done
while read l; do n=$((n+1)); ./mine $n; done
sed 1d
sed '$d'
sed '/a/,/b/p'
sed 's/a/b/;N'
sed 's/a/b/w out'
sed -n '/a/{h;d};G;p'
sed '/a/q'
sed 's//x/'
sed -i s/a/b/
sed -z s/a/b/
sed -f script
sed p file
awk 'NR > 1'
awk '!s[$0]++'
awk '{ s += $1; print s }'
awk '{ s = s $1; print s }'
awk '{ print p; p = $0 }'
awk '/a/ { f = 1 } f'
awk '{ if ($1) x = $1; print x }'
awk '{ if ($1)¶x = $1¶print x }'
awk '{ if ($1) y = 1; else¶x = $1; print x }'
awk '{ if ($1) split($0, a); print a[1] }'
awk '$1 && match($0, /a/) { } { print RSTART }'
awk '{ print RSTART; match($0, /a/) }'
awk -v x=a '{ sub(/a/, "aa", x); print x }'
awk '{ FS = ","; print $1 }'
awk '/a/,/b/'
awk 'BEGIN { print "x" } 1'
awk 'END { print }'
awk '{ printf "%s ", $1 }'
awk '{ printf "%s\\n", $1 }'
awk '{ print > "out" }'
awk '{ print | "sort" }'
awk '{ getline; print }'
awk -v ORS=, 1
awk 1 RS=
awk 1 file
tr -d '\n'
tr '\n' ' '
tr -d '[:space:]'
tr -cd a-z
tr -c a-z x
tr '\000-\037' x
tr -s ' ' '\n'
tr -cs A-Za-z '\n'
cut -z -f1
cat -n
cat - -
jq -s .
jq -rj .a
jq '[., input]'
jq -e .a
jq . file
perl -pe 's/\n/ /'
perl -pe 's/\s+/ /g'
perl -pe 's/x*/y/g'
perl -pe 's/^/$./'
perl -pe 's/a/$n++/e'
perl -ne 'print unless $s{$_}++'
perl -0777 -pe s/a/b/
python3.12 -c 'print(1)'
xargs
xargs -n2 ./mine
xargs -n1
xargs -n1 grep a
xargs -I{} printf {}
iconv -t utf-16
gzip -d
tee out
base64
sha256sum
sqlite3 db
xzgrep x
pigz -z
GZIP=-d gzip
env PERL5OPT=-0777 perl -pe s/^/x/
export XZ_OPT=-Fraw; xz
sed ':more /,$/ { N; b more; }'
jq '.[input:]'
perl -I lib -ne 'END { print $. }'
perl -Mstrict -n count.pl
perl
python3 -X utf8 -c 'print(1)'
python3 -m json.tool
.venv/bin/python -c 'print(1)'
ruby -r set -e 'p 1'
Rscript -e 1
bash -Eeuc sort
bash -c -e sort
sh -c -- sort
sh
env -S 'sort -n'
env --argv0 x sort
timeout --sig KILL 5 sort
command -v cat
flock lock sort
ssh host 'sort -n'
ssh host 'cd x; sort'
ssh host './mine | sort'
ssh host 'sort|uniq'
su -c 'LC_ALL=C sort'
docker run -i --name test alpine sort
sh -c "$COMMAND"
sh -c "./mine $REST"
LC_ALL=$(head -n 1) grep x
cd - && grep x
umask; cat
ulimit -n; cat
export -p; cat
while read -r a; do ./mine $a $b; printf -v b %s $a; done
uv run python -c 'print(1)'
$TOOL x
./mine "$(head -n 1)"
./header; ./mine
for i in 1 2; do ./mine; done
while read -r a && read -r b; do ./mine $a $b; done
while read -r a; do read -r b; ./mine $a $b; done
while read -r a; do ./mine ${first:=$a}; done
while read -r a; do ./mine $a; done; echo end
`

const unknownCommands = `
./mine | other
./sort
$HOME/bin/mine x
A=b ./mine
python3 -uX utf8 mine.py
uv run python mine.py
python3 mine.py -c
bash mine.sh
cd x && ./mine
ulimit -v 100000; umask 077; ./mine
sh -c './mine "$1"' sh "$X"
ssh host 'cd x; ./mine | grep y'
ask 'please sort these words'
while read -r url; do curl "$url"; done
xargs -I {} ./mine {}
xargs -r -n1 ./mine
xargs -r -n 1 gzip
`

func TestSplitStages(t *testing.T) {
	for command, want := range map[string]string{
		"grep x|cut -f1 | sort |\n uniq | ./mine # c": `"grep x|cut -f1" 1 [] | "sort |\n uniq" 2 [] | "./mine # c" 0 []`,
		"sort 2>/dev/null | cat | grep x":             `"sort 2>/dev/null" 2 [] | "cat | grep x" 1 [1]`,
		"gzip | cut -b1":                              `"gzip" 2 [] | "cut -b1" 1 []`,
		"cat | jq -c . | cat":                         `"cat" 1 [] | "jq -c ." 1 [] | "cat" 1 []`,
		"awk 1/NF | cat":                              `"awk 1/NF" 1 [] | "cat" 1 []`,
		"jq . | jq .a":                                `"jq ." 1 [] | "jq .a" 2 []`,
	} {
		stages, err := SplitStages(command)
		var got strings.Builder
		for _, s := range stages {
			fmt.Fprintf(&got, "%q %d %v", s.Text, s.Scope, s.OK)
			if s.Piped {
				got.WriteString(" | ")
			}
		}
		if err != nil || got.String() != want {
			t.Errorf("%q: got %s, %v, want %s", command, got.String(), err, want)
		}
	}
	if _, err := SplitStages("grep 'x"); err == nil || !HasUnclosedQuote("grep 'x") || HasUnclosedQuote("grep x |") {
		t.Errorf("an open quote is not told from other text: %v", err)
	}
}

func TestCommandsThatWorkAcrossLines(t *testing.T) {
	for text, want := range map[string][]string{
		"cut -f1 | /usr/bin/sort; sed 1d":            {"sort", "sed"},
		"sh -c 'tac && tail -n 1'":                   {"tac", "tail"},
		"echo sort; grep x file; x=$(sort | head)":   nil,
		"while read l; do ./mine $l | head -1; done": nil,
		`tr -s ' ' '\n' | grep .`:                    nil,
	} {
		var got []string
		for _, c := range Commands(nil, text) {
			if c.Across {
				got = append(got, c.Name)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", text, got, want)
		}
	}
}

func TestOverwrittenFile(t *testing.T) {
	for want, texts := range map[string][]string{
		"out": {"cat >out", "gzip 1>|out", "a | tee out", "sort -uo out", "sort --output=out", "dd of=out", "cp /dev/stdin out",
			`awk '{ print > "out" }'`, "sed -n 'w out'", "sh -c 'cat >out'", "{ a; b; } >out"},
		"": {"cat >>out", "tee -a out", "a >/dev/null 2>log", "cat >out.$$", "cat >tmp && ./load tmp", "cat >&2",
			"dd of=out oflag=append conv=notrunc", `awk '{ print >> "out" }'`},
	} {
		for _, text := range texts {
			if got := OverwrittenFile(nil, text); got != want {
				t.Errorf("%s: got %q, want %q", text, got, want)
			}
		}
	}
}

// In each program, ¶ marks a position where awk allows newlines and comments within a statement, and § a position where
// they end the statement.
func TestAwkNewlinesAndComments(t *testing.T) {
	for program, want := range map[string]Scope{
		`{ if ($1)¶x = $1§print x }`:                    WholeInput,
		`{ if (length($1) > (2))¶x = $1§print x }`:      WholeInput,
		`{ if ($1)¶split($0, a)§print a[1] }`:           WholeInput,
		`{ if ($1)¶match($0, /a/)§print RSTART }`:       WholeInput,
		`{ if ($1)¶for (i = 1; i < 3; i++)¶;¶print i }`: WholeInput,
		`{ if ($1)¶print§else¶x = $1§print x }`:         WholeInput,
		`{ if ($1)¶{¶x = $1§}¶print x }`:                WholeInput,
		`{ if ($1)¶/#/ && (x = $1)§print x }`:           WholeInput,
		`{ for (i = 2;¶i <= NF;¶i++)¶x = $i§print x }`:  WholeInput,
		`{ while (sub(/a/,¶"b"))¶x = $1§print x }`:      WholeInput,
		`$1 &&¶match($0, /a/) { } { print RSTART }`:     WholeInput,
		`$1 ||¶match($0, /a/) { } { print RSTART }`:     WholeInput,
		`{ $1 ?¶0 :¶split($0, a)§print a[1] }`:          WholeInput,
		`/a/,¶/b/`:                 WholeInput,
		`{ print $1,¶$2 > "out" }`: WholeInput,
		`¶{¶x = toupper($1)§y = $2§if (x)¶print x,¶y§}¶`:           PerLine,
		`{ s = 0§for (i = 1;¶i <= NF;¶i++)¶s += $i§print s }`:      PerLine,
		`{ do¶sub(/a/, "")§while (/a/)§printf "#\n"§print $1 }`:    PerLine,
		`BEGIN { FS = "," }¶/#/§{ if ($1)¶print $1§else¶print 0 }`: PerLine,
	} {
		for _, gap := range []string{"\n", "\n\n", " # x = 1; NR \\\n", "\n  # if (\n\n", "\r\n\r\n", " \\\n\n"} {
			command := "awk '" + strings.NewReplacer("¶", gap, "§", gap).Replace(program) + "'"
			got, err := SplitStages(command)
			if err != nil || got[0].Scope != want {
				t.Errorf("%q: got %+v, %v, want scope %d", command, got, err, want)
			}
		}
	}
}

func FuzzStages(f *testing.F) {
	for command := range strings.SplitSeq(perLineCommands+wholeInputCommands, "\n") {
		f.Add(command[:len(command)*2/3] + "'")
	}
	f.Fuzz(func(t *testing.T, command string) {
		OverwrittenFile(nil, command)
		if stages, err := SplitStages(command); (err == nil) != (len(stages) > 0) {
			t.Errorf("%q: %v, %v", command, stages, err)
		}
	})
}
