package shellcmd

// This file is the table of known Unix tools. Each tool has a classifier, which inspects a command's arguments and sets
// its Scope: PerLine if it may run on blocks of lines in parallel, or WholeInput if it must see all input in one run.
//
// Three methods set WholeInput, each with a phrase that gives the reason: markCrossLine if the output for a line depends
// on other lines, markUncertain if it may, and markNonFilter if the command does not filter its input at all.
//
// Most classifiers describe their tool with a flagSpec. Its boolFlags and valueFlags are the flags that leave the tool
// PerLine. At any other flag, such as one of its crossLineFlags, parseArgs sets WholeInput and returns false. After that,
// markPerLineIfStdin sets PerLine, unless the operands name files to read instead of stdin. classifyFilter does both.
// All lists of flags and names are strings of space-separated words, which inList searches.

import (
	"regexp"
	"slices"
	"strings"
)

// classifierFor returns the classifier of a known tool, or nil for any other program.
func classifierFor(name string) func(*Command) {
	if interpreterName(name) == "perl" {
		return classifyPerl
	} else if interpreterName(name) != "" {
		return classifyInterpreter
	}
	if inList("ggrep gsed gtr gcut gsort guniq ghead gtail gwc gtac gcat gshuf gpaste gnl gfmt gjoin gcomm gsplit gbase64 gxargs", name) {
		name = name[1:] // On macOS and BSD, the GNU tools have the prefix g.
	}
	switch name {
	case "grep", "egrep", "fgrep":
		return classifyGrep
	case "rg":
		return classifyRipgrep
	case "zgrep", "zegrep", "zfgrep", "bzgrep", "xzgrep", "zstdgrep":
		// c.OK lists the nonzero exit codes that count as success. Code 1 only means that nothing matched.
		return func(c *Command) { c.OK = []int{1}; c.markUncertain("may read compressed input") }
	case "sed":
		return classifySed
	case "awk", "gawk", "mawk", "nawk", "goawk":
		return classifyAwk
	case "tr":
		return classifyTr
	case "jq", "gojq", "jaq":
		return classifyJQ
	case "xargs":
		return classifyXargs
	case "gzip", "pigz", "zstd", "xz", "bzip2", "pbzip2", "lbzip2":
		return classifyCompressor
	case "cat":
		return flagSpec{
			boolFlags:      "-u -v -T -t -A -E -e --show-tabs --show-nonprinting --show-all --show-ends",
			crossLineFlags: "-n -b -s --number --number-nonblank --squeeze-blank",
		}.classifyWithFileOperands
	case "cut":
		return classifyCut
	case "expand":
		return flagSpec{boolFlags: "-i --initial", valueFlags: "-t --tabs"}.classifyWithFileOperands
	case "unexpand":
		return flagSpec{boolFlags: "-a --all --first-only", valueFlags: "-t --tabs"}.classifyWithFileOperands
	case "fold":
		return flagSpec{boolFlags: "-b -s --bytes --spaces", valueFlags: "-w --width"}.classifyWithFileOperands
	// These tools abort on an invalid character or number. failsOnBadInput records that, so that a later command of the shell
	// pipeline does not hide their exit code.
	case "rev", "factor":
		return func(c *Command) { flagSpec{}.classifyWithFileOperands(c); c.failsOnBadInput = true }
	case "numfmt":
		return classifyNumfmt
	case "iconv":
		return classifyIconv
	case "tee":
		return classifyTee
	}
	for _, group := range wholeInputTools {
		if inList(group.names, name) {
			// Always means that the tool is WholeInput whatever its flags are.
			return func(c *Command) { group.mark(c, group.phrase); c.Always = true }
		}
	}
	return nil
}

// wholeInputTools lists the tools that are WholeInput regardless of their flags, grouped by the reason.
var wholeInputTools = []struct {
	mark          func(*Command, string)
	phrase, names string
}{
	{(*Command).markCrossLine, "needs all lines", "sort tsort tac shuf wc column ptx sponge datamash"},
	{(*Command).markCrossLine, "counts lines", "head tail nl pr split csplit"},
	{(*Command).markCrossLine, "compares or joins lines", "uniq comm join paste fmt diff diff3 sdiff cmp patch"},
	{(*Command).markCrossLine, "sums all bytes", "sum cksum md5 md5sum b2sum b3sum shasum sha1sum sha224sum sha256sum sha384sum sha512sum xxhsum"},
	{(*Command).markCrossLine, "works on bytes, not lines", "base32 base64 basenc od xxd hexdump hd dd strings uuencode uudecode openssl gpg tar cpio zip"},
	{(*Command).markCrossLine, "reads one compressed stream", "gunzip zcat gzcat unpigz unzstd zstdcat unxz xzcat bunzip2 bzcat unlz4 lz4cat lzcat funzip"},
	{(*Command).markCrossLine, "writes one compressed stream", "lz4 lzma lzip lzop brotli compress"},
	{(*Command).markUncertain, "may keep state across lines", "col colrm colcrt ul look more less pv bc dc m4 ed dos2unix unix2dos recode " +
		"mlr yq xmllint csvcut csvgrep csvsort csvstat csvlook csvjson csvformat csvjoin csvsql in2csv csvtk xsv qsv " +
		"sqlite3 duckdb gron dasel xmlstarlet xsltproc pandoc groff nroff deroff"},
	{(*Command).markNonFilter, "does not filter lines", "echo printf seq yes true false : test [ read exit return break continue eval set cd " +
		"export unset ulimit umask trap wait shift sleep date expr ls dir vdir find du df stat pwd printenv id whoami groups logname " +
		"who users uname arch hostname hostid nproc tty stty basename dirname realpath readlink pathchk dircolors mktemp mkdir " +
		"mkfifo mknod rmdir rm mv cp ln link unlink install touch truncate shred sync chmod chown chgrp kill"},
}

func classifyGrep(c *Command) {
	c.classifySearch(flagSpec{
		boolFlags: "-E -F -G -P -i -y -v -w -x -o -a -s -h -H -U --extended-regexp --fixed-strings --basic-regexp --perl-regexp " +
			"--ignore-case --no-ignore-case --invert-match --word-regexp --line-regexp --only-matching --text --no-messages " +
			"--no-filename --with-filename --line-buffered --color --colour",
		valueFlags:     "-e -f --regexp --file --label",
		crossLineFlags: searchCrossLineFlags + " -L -z --null-data --silent -0 -1 -2 -3 -4 -5 -6 -7 -8 -9",
	})
}

func classifyRipgrep(c *Command) {
	c.classifySearch(flagSpec{
		boolFlags: "-F -P -i -s -S -v -w -x -o -a -N -I --fixed-strings --pcre2 --ignore-case --case-sensitive --smart-case " +
			"--invert-match --word-regexp --line-regexp --only-matching --text --no-line-number --no-filename --line-buffered --no-config",
		valueFlags:     "-e -f -r --regexp --file --replace",
		crossLineFlags: searchCrossLineFlags + " -U --multiline --count-matches --json --stats",
	})
}

// searchCrossLineFlags lists the flags that make both grep and rg work across lines.
const searchCrossLineFlags = "-c -m -n -b -q -l -A -B -C --count --max-count --line-number --byte-offset --quiet --files-with-matches " +
	"--files-without-match --after-context --before-context --context"

// classifySearch classifies grep and rg. Their first operand is the pattern, unless a flag supplies one.
func (c *Command) classifySearch(f flagSpec) {
	// OK lists the nonzero exit codes that count as success. Code 1 only means that nothing matched.
	c.OK = []int{1}
	parsed, ok := f.parseArgs(c)
	switch {
	case !ok:
	case slices.ContainsFunc(parsed.flagValues("-f --file"), func(file string) bool { return file == "-" || strings.HasPrefix(file, "/dev/") }):
		c.markCrossLine("reads its patterns from a stream")
	case parsed.has("-e -f --regexp --file"):
		c.markPerLineIfStdin(parsed.operands)
	case len(parsed.operands) == 0:
		c.markNonFilter("has no pattern")
	default:
		// "grep ." and "grep -v '^$'" only drop empty lines. Record that, because it lets a preceding "tr -s" be PerLine too.
		c.dropsEmptyLines = c.markPerLineIfStdin(parsed.operands[1:]) && (slices.Equal(c.args, []string{"."}) || slices.Equal(c.args, []string{"-v", "^$"}))
	}
}

func classifyCut(c *Command) {
	parsed, ok := flagSpec{
		boolFlags:      "-s -n --only-delimited --complement",
		valueFlags:     "-b -c -f -d --bytes --characters --fields --delimiter --output-delimiter",
		crossLineFlags: "-z --zero-terminated",
	}.parseArgs(c)
	if ok && c.markPerLineIfStdin(parsed.operands) && slices.Contains(parsed.flagValues("-d --delimiter"), "\n") {
		c.markCrossLine("takes lines as fields")
	}
}

func classifyNumfmt(c *Command) {
	flagSpec{
		boolFlags:      "--grouping",
		valueFlags:     "-d --delimiter --field --format --from --from-unit --to --to-unit --padding --round --suffix --invalid",
		crossLineFlags: "-z --zero-terminated --header",
	}.classifyWithFileOperands(c)
	c.failsOnBadInput = true
}

// statelessEncoding matches the encodings that have neither a byte order mark nor shift states, and that encode a
// newline as ASCII does.
var statelessEncoding = regexp.MustCompile(`(?i)^(utf-?8|(us-)?ascii|latin-?\d|iso-?8859-\d+|(cp|windows-)125[0-467]|koi8-[ru])(//translit)?$`)

func classifyIconv(c *Command) {
	parsed, ok := flagSpec{valueFlags: "-f -t --from-code --to-code"}.parseArgs(c)
	if c.failsOnBadInput = true; !ok || !c.markPerLineIfStdin(parsed.operands) {
		return
	}
	for _, f := range parsed.flags {
		if !statelessEncoding.MatchString(f.value) {
			c.markUncertain("may keep state in " + f.value)
		}
	}
}

func classifyTee(c *Command) {
	if parsed, ok := (flagSpec{boolFlags: "-a -i --append"}).parseArgs(c); ok && len(parsed.operands) > 0 {
		c.markNonFilter("writes files")
		// Across is set for a command whose result depends on several lines together. That holds if tee overwrites a file,
		// because the file is complete only if a single run sees all lines.
		c.Across = !parsed.has("-a --append") && slices.ContainsFunc(parsed.operands, isStoredFile)
	} else if ok {
		c.markPerLine()
	}
}

// isStoredFile reports whether a path names a file that retains what is written to it, as opposed to "-" or a device.
func isStoredFile(path string) bool {
	return path != "-" && (!strings.HasPrefix(path, "/dev/") || strings.HasPrefix(path, "/dev/shm/"))
}

// classifyCompressor classifies the compressors whose formats allow streams to be concatenated, so that each block can
// be compressed separately.
func classifyCompressor(c *Command) {
	f := flagSpec{
		boolFlags:      "-c -q -f -0 -1 -2 -3 -4 -5 -6 -7 -8 -9 --stdout --quiet --force --fast --best",
		crossLineFlags: "-d -t -l --decompress --uncompress --test --list",
	}
	if inList("gzip pigz", c.Name) {
		f.boolFlags += " -n --no-name"
	} else {
		f.boolFlags += " -z --compress" // For pigz, -z selects a different format.
	}
	if inList("zstd xz", c.Name) {
		f.valueFlags = "-T --threads"
	}
	if parsed, ok := f.parseArgs(c); ok && c.markPerLineIfStdin(parsed.operands) {
		// Concat means that the outputs of the blocks are concatenated as raw bytes, and not as lines. Why is the
		// explanation that users see.
		c.Concat, c.Why = true, c.Name+" compresses each block alone"
	}
}

// classifyXargs classifies xargs. The scope stays Unknown, as for a user's own program, if all of these hold:
//
//   - xargs runs its program once for each line or word.
//   - It does not run the program for empty input.
//   - The program is not in the table, or gets one argument (-n 1) and is not expected to exit nonzero, as grep is.
//
// Any other use is WholeInput.
func classifyXargs(c *Command) {
	withoutCommand := *c
	commandStart := 0
	for ; commandStart < len(c.args) && strings.HasPrefix(c.args[commandStart], "-"); commandStart++ {
		if inList("-I -n -d -P -L -a -s -E", c.args[commandStart]) {
			commandStart++
		}
	}
	commandStart = min(commandStart, len(c.args))
	withoutCommand.args = c.args[:commandStart]
	parsed, ok := flagSpec{boolFlags: "-r --no-run-if-empty", valueFlags: "-I -n -P --max-args --max-procs"}.parseArgs(&withoutCommand)
	oneArgPerRun := slices.Equal(parsed.flagValues("-n --max-args"), []string{"1"})
	switch program := classifyWords(literalWords(c.args[commandStart:])); {
	case !ok || !oneArgPerRun && (!parsed.has("-I") || parsed.has("-n --max-args")):
		c.markUncertain("gathers the words of many lines")
	case oneArgPerRun && !parsed.has("-r --no-run-if-empty"):
		c.markNonFilter("without -r runs its command for an empty block too")
	case oneArgPerRun && program.Name != "" && len(program.OK) == 0:
		c.Why, c.printsRawBytes = "xargs runs a program for each word", true
	case program.Scope != Unknown:
		c.markNonFilter("runs a command whose output need not be lines")
	default:
		c.Why = "xargs runs an unknown program for each line"
	}
}
