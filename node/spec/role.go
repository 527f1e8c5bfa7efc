package spec

// The section of one role. Pure but for variables of the environment.

import (
	"cmp"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"weir/topology"
)

// Limits of a role.
const (
	// nodesMax is the most nodes of a role: as many as a cluster can have.
	nodesMax = 4096
	// capacityMax is the most records a role works on at once: the most credit it gives.
	capacityMax = 4096
	// deadlineMax is the longest deadline: a day for one record.
	deadlineMax = 24 * time.Hour
	// everyMax is the longest period of a whole role: nobody wants to wait for more than a week.
	everyMax = 7 * 24 * time.Hour
	// attemptsMax is the most attempts of a record: more would hold up the records behind it for ever.
	attemptsMax = 100
	// takeoverMax is the longest takeover: who wants to wait for more than an hour writes never.
	takeoverMax = time.Hour
	// procsMax is the most processes of a role on a node: as many as its records.
	procsMax = capacityMax
)

// laterRoleKeys are keys of a role that are planned, and refused as not there yet.
var laterRoleKeys = []string{
	"key", "sink-grace", "append", "header",
}

// role reads the role name; at is the place of the name.
func (d *decoder) role(name string, at, n yamlNode) (Role, error) {
	var r Role
	if err := topology.CheckName(name); err != nil {
		return r, d.fail(at, "%v", err)
	}
	what := "role " + name
	known := d.gatherKeys(&r)
	maps.Copy(known, d.documentKeys(&r))
	maps.Copy(known, d.stepKeys(&r))
	maps.Copy(known, keys{
		"exec":     into(&r.Exec, d.argv),
		"sh":       withKey(&r.Sh, d.text),
		"env":      into(&r.Env, d.env),
		"files":    into(&r.Files, d.files),
		"http":     into(&r.HTTP, d.endpoint),
		"tap":      into(&r.Tap, d.tap),
		"sink":     into(&r.Sink, d.sink),
		"nodes":    d.count(&r.Nodes, nodesMax),
		"capacity": d.count(&r.Capacity, capacityMax),
		"procs":    d.count(&r.Procs, procsMax),
		"attempts": d.count(&r.Attempts, attemptsMax),
		"backoff":  into(&r.Backoff, d.backoff),
		"rate":     into(&r.Rate, d.rate),
		"ok":       into(&r.OK, d.codes),
		"mode":     oneOf(d, &r.Mode, string(topology.KindEach), string(topology.KindLine), string(topology.KindFrame), string(topology.KindWhole)),
		"every":    upTo(&r.Every, d.duration, everyMax),
		"zone":     into(&r.Zone, d.zone),
		"deadline": upTo(&r.Deadline, d.duration, deadlineMax),
		"needs":    into(&r.Needs, d.tags),
		"records":  oneOf(d, &r.Records, "line", "block", "file"),
		"origin":   d.flag(&r.Origin),
		"shared":   d.flag(&r.Shared),
		"takeover": into(&r.Takeover, d.takeover),
		"send":     oneOf(d, &r.Send, string(topology.SendCopy), string(topology.SendSplit)),
	})
	if err := d.mapping(n, what, known, laterRoleKeys...); err != nil {
		return r, err
	}
	seen := keysOf(n)
	return r, cmp.Or(d.fits(what, at, seen), d.fitsGather(what, r, seen), d.fitsDocument(what, r, seen), d.fitsEnv(what, r, seen), d.fitsKind(what, r, seen))
}

// fitsKind checks the keys that go only with some taps, sinks or modes.
func (d *decoder) fitsKind(what string, r Role, seen map[string]yamlNode) error {
	if r.Tap != nil {
		return d.fitsTap(what, r, seen)
	}
	if r.aggregates() {
		r.Mode = topology.KindWhole // as its total
	}
	if n := seen["records"]; n != nil && (r.Mode != topology.KindWhole && r.Step == nil || r.Records == "file") {
		return d.fail(n, "%s has records, which goes with tap, or as line or block with mode: whole or a built-in step", what)
	}
	if n := seen["deadline"]; n != nil && r.Sink != nil && len(r.Sink.Exec) == 0 && r.Sink.Sh == "" {
		return d.fail(n, "%s has deadline, which goes with exec or sh: its sink runs no program", what)
	}
	return d.fitsMode(what, r.Mode, seen)
}

// fitsMode checks that the keys of a program go with its mode.
func (d *decoder) fitsMode(what string, mode topology.Kind, seen map[string]yamlNode) error {
	if (mode == topology.KindLine || mode == topology.KindFrame) && seen["ok"] != nil {
		return d.fail(seen["ok"], "%s has ok, which goes with mode: each: a program of mode: %s stays, and acks by its answers", what, mode)
	}
	if seen["zone"] != nil && seen["every"] == nil {
		return d.fail(seen["zone"], "%s has zone, which goes with every", what)
	}
	if seen["every"] != nil && mode != topology.KindWhole {
		return d.fail(seen["every"], "%s has every, which goes with mode: whole", what)
	}
	return nil
}

// doers are the keys that say what a role is. A role has exactly one of them.
var doers = append([]string{"exec", "sh", "http", "tap", "sink", "merge"}, stepKinds...)

// builtIn stands for all of stepKinds in goesWith.
const builtIn = "a built-in step"

// goesWith lists the keys that only some doers can have.
var goesWith = []struct{ keys, doers []string }{
	{[]string{"procs"}, []string{"exec", "sh", "go"}},
	{[]string{"ok", "mode", "files"}, []string{"exec", "sh"}},
	{[]string{"every"}, []string{"exec", "sh", "aggregate"}},
	{[]string{"order"}, []string{"exec", "sh", "http", "sink", builtIn}},
	{[]string{"deadline"}, []string{"exec", "sh", "sink", builtIn}},
	{[]string{"rate"}, []string{"exec", "sh", "http", builtIn}},
	{[]string{"output", "under", "requires"}, []string{"exec", "sh", "http"}},
	{[]string{"attempts", "backoff"}, []string{"exec", "sh", "http", "go", "sink"}},
	{[]string{"origin", "shared", "takeover"}, []string{"tap"}},
	{[]string{"send"}, []string{"exec", "sh", "http", "tap", "merge", builtIn}},
	{[]string{"raw"}, []string{"jq"}},
}

// fits checks that the keys of a role go together.
func (d *decoder) fits(what string, at yamlNode, seen map[string]yamlNode) error {
	var does []string
	runs := seen["exec"] != nil || seen["sh"] != nil
	for _, k := range doers {
		if seen[k] != nil && (k != "merge" || !runs) { // a program may merge itself
			does = append(does, k)
		}
	}
	switch len(does) {
	case 0:
		return d.fail(at, "%s does nothing: it needs one of %s", what, list(doers))
	case 1:
	default:
		return d.fail(seen[does[1]], "%s has %s: it can have only one of %s", what, strings.Join(does, " and "), list(doers))
	}
	doer := does[0]
	if err := d.fitsStep(what, doer, seen); err != nil {
		return err
	}
	for _, only := range goesWith {
		if slices.Contains(only.doers, doer) || slices.Contains(only.doers, builtIn) && slices.Contains(stepKinds, doer) {
			continue
		}
		for _, key := range only.keys {
			if n := seen[key]; n != nil && (key != "attempts" || doer != "tap") { // see fitsTap
				return d.fail(n, "%s has %s, which goes with %s, not with %s", what, key, list(only.doers), doer)
			}
		}
	}
	return nil
}

// argv reads a program and its arguments.
func (d *decoder) argv(n yamlNode) ([]string, error) {
	return items(d, n, "exec", "[grep, -v, draft]", func(a yamlNode) (string, error) {
		s, ok := scalar(a)
		if isMapping(a) {
			return "", d.fail(a, "an argument of exec must be text, not a mapping: put one that has { or \": \" in quotes")
		} else if !ok {
			return "", d.fail(a, "an argument of exec must be text, not %s", shape(a))
		}
		s, err := d.expand(a, s)
		switch isProgram := a == n.Content[0]; {
		case err != nil:
			return "", err
		case strings.ContainsRune(s, 0):
			return "", d.fail(a, "an argument of exec has a NUL character in it")
		case isProgram && s == "":
			return "", d.fail(a, "the program of exec is empty")
		case isProgram && strings.Contains(s, "/"):
			s = d.join(s)
		}
		return s, nil
	})
}

// codes reads further exit codes that ack; 0 always does.
func (d *decoder) codes(n yamlNode) ([]int, error) {
	codes, err := items(d, n, "ok", "[0, 1]", func(v yamlNode) (int, error) { return d.number(v, "an exit code", 0, 255) })
	return distinct(append(codes, 0)), err
}

// tags reads the tags that a node must have.
func (d *decoder) tags(n yamlNode) ([]string, error) {
	if n = asList(n); len(n.Content) > topology.TagsMax {
		return nil, d.fail(n, "needs has %d tags, it can have %d", len(n.Content), topology.TagsMax)
	}
	tags, err := items(d, n, "needs", "[gpu]", func(v yamlNode) (string, error) { return d.validName(v, "a tag", "a tag: ") })
	return distinct(tags), err
}

// path reads a path: variables are replaced, and it is joined to the file's directory.
func (d *decoder) path(n yamlNode, what string) (string, error) {
	s, err := d.expanded(n, what)
	if err != nil {
		return "", err
	}
	if strings.HasPrefix(s, "~/") {
		d.odd = append(d.odd, Problem{Pos: d.offset(n, 1, 1), Severity: SeverityWarning, Text: "~ is the name of a directory here: for the home directory, write ${HOME}"})
	}
	return d.join(s), nil
}

func (d *decoder) join(path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(d.dir, path)
}

// expand replaces ${NAME}; $${ stands for ${. A variable without a value stays as written, and d.unset says so.
func (d *decoder) expand(n yamlNode, s string) (string, error) {
	return d.expandBy(n, s, func(_, value, _ string) string { return value })
}

// expandBy is expand with a function that writes each value: put gets the value and the text before and after it.
func (d *decoder) expandBy(n yamlNode, s string, put func(before, value, after string) string) (string, error) {
	var out strings.Builder
	for {
		before, after, ok := strings.Cut(s, "${")
		if !ok {
			out.WriteString(s)
			return out.String(), nil
		}
		if literal, ok := strings.CutSuffix(before, "$"); ok {
			out.WriteString(literal + "${")
			s = after
			continue
		}
		name, rest, closed := strings.Cut(after, "}")
		if !closed || !isVariable(name) {
			return "", d.fail(n, "${ begins a variable, as in ${NAME}: write $${ for the characters themselves")
		}
		out.WriteString(before)
		d.used = append(d.used, name)
		value, ok := d.lookup(name)
		if ok {
			value = put(out.String(), value, rest)
		} else {
			value = "${" + name + "}"
			d.unset = append(d.unset, d.fail(n, "the variable %s is not set: use --set %s=VALUE or the environment", name, name))
		}
		out.WriteString(value)
		s = rest
	}
}

// isVariable reports whether s is a name that the environment can have.
func isVariable(s string) bool {
	for i, c := range s {
		if c != '_' && (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (i == 0 || c < '0' || c > '9') {
			return false
		}
	}
	return s != ""
}
