package shellcmd

// The table of known tools.

import (
	"regexp"
	"slices"
	"strings"
)

// toolNamed returns the function that judges a tool, or nil for a program that the table does not know.
func toolNamed(name string) func(*Command) {
	if language(name) == "perl" {
		return perl
	} else if language(name) != "" {
		return interpreter
	}
	if listed("ggrep gsed gtr gcut gsort guniq ghead gtail gwc gtac gcat gshuf gpaste gnl gfmt gjoin gcomm gsplit gbase64 gxargs", name) {
		name = name[1:] // These are the GNU tools on macOS and BSD.
	}
	switch name {
	case "grep", "egrep", "fgrep":
		return grep
	case "rg":
		return ripgrep
	case "zgrep", "zegrep", "zfgrep", "bzgrep", "xzgrep", "zstdgrep":
		return func(c *Command) { c.OK = []int{1}; c.doubt("may read compressed input") }
	case "sed":
		return sed
	case "awk", "gawk", "mawk", "nawk", "goawk":
		return awk
	case "tr":
		return tr
	case "jq", "gojq", "jaq":
		return jq
	case "xargs":
		return xargs
	case "gzip", "pigz", "zstd", "xz", "bzip2", "pbzip2", "lbzip2":
		return compressor
	case "cat":
		return flags{
			plain:  "-u -v -T -t -A -E -e --show-tabs --show-nonprinting --show-all --show-ends",
			across: "-n -b -s --number --number-nonblank --squeeze-blank",
		}.filter
	case "cut":
		return cut
	case "expand":
		return flags{plain: "-i --initial", valued: "-t --tabs"}.filter
	case "unexpand":
		return flags{plain: "-a --all --first-only", valued: "-t --tabs"}.filter
	case "fold":
		return flags{plain: "-b -s --bytes --spaces", valued: "-w --width"}.filter
	case "rev", "factor": // They fail at what is no character, or no number.
		return func(c *Command) { flags{}.filter(c); c.stops = true }
	case "numfmt":
		return numfmt
	case "iconv":
		return iconv
	case "tee":
		return tee
	}
	for _, group := range wholeTools {
		if listed(group.names, name) {
			return func(c *Command) { group.verdict(c, group.phrase); c.Always = true }
		}
	}
	return nil
}

// wholeTools never treat each line alone, whatever their flags.
var wholeTools = []struct {
	verdict       func(*Command, string)
	phrase, names string
}{
	{(*Command).whole, "needs all lines", "sort tsort tac shuf wc column ptx sponge datamash"},
	{(*Command).whole, "counts lines", "head tail nl pr split csplit"},
	{(*Command).whole, "compares or joins lines", "uniq comm join paste fmt diff diff3 sdiff cmp patch"},
	{(*Command).whole, "sums all bytes", "sum cksum md5 md5sum b2sum b3sum shasum sha1sum sha224sum sha256sum sha384sum sha512sum xxhsum"},
	{(*Command).whole, "works on bytes, not lines", "base32 base64 basenc od xxd hexdump hd dd strings uuencode uudecode openssl gpg tar cpio zip"},
	{(*Command).whole, "reads one compressed stream", "gunzip zcat gzcat unpigz unzstd zstdcat unxz xzcat bunzip2 bzcat unlz4 lz4cat lzcat funzip"},
	{(*Command).whole, "writes one compressed stream", "lz4 lzma lzip lzop brotli compress"},
	{(*Command).doubt, "may keep state across lines", "col colrm colcrt ul look more less pv bc dc m4 ed dos2unix unix2dos recode " +
		"mlr yq xmllint csvcut csvgrep csvsort csvstat csvlook csvjson csvformat csvjoin csvsql in2csv csvtk xsv qsv " +
		"sqlite3 duckdb gron dasel xmlstarlet xsltproc pandoc groff nroff deroff"},
	{(*Command).apart, "does not filter lines", "echo printf seq yes true false : test [ read exit return break continue eval set cd " +
		"export unset ulimit umask trap wait shift sleep date expr ls dir vdir find du df stat pwd printenv id whoami groups logname " +
		"who users uname arch hostname hostid nproc tty stty basename dirname realpath readlink pathchk dircolors mktemp mkdir " +
		"mkfifo mknod rmdir rm mv cp ln link unlink install touch truncate shred sync chmod chown chgrp kill"},
}

func grep(c *Command) {
	c.search(flags{
		plain: "-E -F -G -P -i -y -v -w -x -o -a -s -h -H -U --extended-regexp --fixed-strings --basic-regexp --perl-regexp " +
			"--ignore-case --no-ignore-case --invert-match --word-regexp --line-regexp --only-matching --text --no-messages " +
			"--no-filename --with-filename --line-buffered --color --colour",
		valued: "-e -f --regexp --file --label",
		across: searchAcross + " -L -z --null-data --silent -0 -1 -2 -3 -4 -5 -6 -7 -8 -9",
	})
}

func ripgrep(c *Command) {
	c.search(flags{
		plain: "-F -P -i -s -S -v -w -x -o -a -N -I --fixed-strings --pcre2 --ignore-case --case-sensitive --smart-case " +
			"--invert-match --word-regexp --line-regexp --only-matching --text --no-line-number --no-filename --line-buffered --no-config",
		valued: "-e -f -r --regexp --file --replace",
		across: searchAcross + " -U --multiline --count-matches --json --stats",
	})
}

const searchAcross = "-c -m -n -b -q -l -A -B -C --count --max-count --line-number --byte-offset --quiet --files-with-matches " +
	"--files-without-match --after-context --before-context --context"

// search judges grep and rg, whose first operand is the pattern unless a flag gives one.
func (c *Command) search(f flags) {
	c.OK = []int{1}
	g, ok := f.read(c)
	switch {
	case !ok:
	case slices.ContainsFunc(g.values("-f --file"), func(file string) bool { return file == "-" || strings.HasPrefix(file, "/dev/") }):
		c.whole("reads its patterns from a stream")
	case g.has("-e -f --regexp --file"):
		c.reads(g.operands)
	case len(g.operands) == 0:
		c.apart("has no pattern")
	default:
		c.dropsEmpty = c.reads(g.operands[1:]) && (slices.Equal(c.args, []string{"."}) || slices.Equal(c.args, []string{"-v", "^$"}))
	}
}

func cut(c *Command) {
	g, ok := flags{
		plain:  "-s -n --only-delimited --complement",
		valued: "-b -c -f -d --bytes --characters --fields --delimiter --output-delimiter",
		across: "-z --zero-terminated",
	}.read(c)
	if ok && c.reads(g.operands) && slices.Contains(g.values("-d --delimiter"), "\n") {
		c.whole("takes lines as fields")
	}
}

func numfmt(c *Command) {
	flags{
		plain:  "--grouping",
		valued: "-d --delimiter --field --format --from --from-unit --to --to-unit --padding --round --suffix --invalid",
		across: "-z --zero-terminated --header",
	}.filter(c)
	c.stops = true
}

// stateless matches the encodings that have no byte order mark and no shift states, and whose newline is that of ASCII.
var stateless = regexp.MustCompile(`(?i)^(utf-?8|(us-)?ascii|latin-?\d|iso-?8859-\d+|(cp|windows-)125[0-467]|koi8-[ru])(//translit)?$`)

func iconv(c *Command) {
	g, ok := flags{valued: "-f -t --from-code --to-code"}.read(c)
	if c.stops = true; !ok || !c.reads(g.operands) {
		return
	}
	for _, f := range g.flags {
		if !stateless.MatchString(f.value) {
			c.doubt("may keep state in " + f.value)
		}
	}
}

func tee(c *Command) {
	if g, ok := (flags{plain: "-a -i --append"}).read(c); ok && len(g.operands) > 0 {
		c.apart("writes files")
		c.Across = !g.has("-a --append") && slices.ContainsFunc(g.operands, isFile)
	} else if ok {
		c.each()
	}
}

// isFile reports whether a path names a file that keeps what is written.
func isFile(path string) bool {
	return path != "-" && (!strings.HasPrefix(path, "/dev/") || strings.HasPrefix(path, "/dev/shm/"))
}

// compressor judges the tools whose formats allow one stream to follow another.
func compressor(c *Command) {
	f := flags{
		plain:  "-c -q -f -0 -1 -2 -3 -4 -5 -6 -7 -8 -9 --stdout --quiet --force --fast --best",
		across: "-d -t -l --decompress --uncompress --test --list",
	}
	if listed("gzip pigz", c.Name) {
		f.plain += " -n --no-name"
	} else {
		f.plain += " -z --compress" // To pigz, -z is another format.
	}
	if listed("zstd xz", c.Name) {
		f.valued = "-T --threads"
	}
	if g, ok := f.read(c); ok && c.reads(g.operands) {
		c.Concat, c.Why = true, c.Name+" compresses each block alone"
	}
}

// xargs leaves the scope unknown where it runs an unknown program once for each line or word, and never for none.
func xargs(c *Command) {
	own := *c
	end := 0
	for ; end < len(c.args) && strings.HasPrefix(c.args[end], "-"); end++ {
		if listed("-I -n -d -P -L -a -s -E", c.args[end]) {
			end++
		}
	}
	end = min(end, len(c.args))
	own.args = c.args[:end]
	g, ok := flags{plain: "-r --no-run-if-empty", valued: "-I -n -P --max-args --max-procs"}.read(&own)
	single := slices.Equal(g.values("-n --max-args"), []string{"1"})
	switch {
	case !ok || !single && (!g.has("-I") || g.has("-n --max-args")):
		c.doubt("gathers the words of many lines")
	case single && !g.has("-r --no-run-if-empty"):
		c.apart("without -r runs its command for an empty block too")
	case ofWords(literals(c.args[end:])).Scope != Unknown:
		c.apart("runs a command whose output need not be lines")
	default:
		c.Why = "xargs runs an unknown program for each line"
	}
}
