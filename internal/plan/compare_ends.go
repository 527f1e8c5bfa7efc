package plan

// The rules of Compare for taps and sinks.

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/internal/configkey"
	"weir/internal/step/window"
	"weir/topology"
)

// retiredMax is how many removed taps a Basis remembers, and how many files that sinks have left. It forgets the oldest first.
const retiredMax = 32

const orApply = "or weir apply that file, which may need --from-start"

// CheckLocalFile returns an error if a tap or a sink cannot continue as the file of its node has it. The cluster's pipeline has only a
// Basis of these, so a node may start with an edit that nobody has applied.
func (p *Plan) CheckLocalFile(logged topology.Pipeline, name string) error {
	was, stored := ParseFingerprint(logged.Basis)
	if kind := p.Kind(name); !stored || kind != was.Roles[name].Kind || kind != KindTap && kind != KindSink || p.file.KeyValues(name) == nil {
		return nil
	}
	own, now := p.roleBasis(name), was
	own.From = was.Roles[name].From
	now.Roles = maps.Clone(was.Roles)
	now.Roles[name] = own
	c := newRevision(was, Progress{Used: slices.Collect(maps.Keys(was.Roles))}, now)
	if refusal := cmp.Or(c.rereads(name), c.spoilsOutput(name)); refusal != "" {
		return fmt.Errorf("in this node's file, %s, %s", refusal, orApply)
	}
	return nil
}

// CheckLocalFileAtStart is CheckLocalFile for a node that starts. It also refuses a tap that cannot cut its input as its position requires.
func (p *Plan) CheckLocalFileAtStart(logged topology.Pipeline, name string) error {
	r := p.of(name)
	if r.kind == KindTap && r.tap.Resumes && r.Records == Lines && !r.AnyRecords && roleIn(logged, name).Records == Blocks {
		return fmt.Errorf("in this node's file, role %s has begun with records: block, and would now need lines: write records: block there, %s",
			name, orApply)
	}
	return p.CheckLocalFile(logged, name)
}

// rereads refuses a tap that would read input again which a role downstream has counted or stored.
func (c *revision) rereads(tap string) string {
	edit, remedy := c.losesPosition(tap)
	if edit == "" {
		return ""
	}
	for _, name := range walk(tap, c.next, c.dropsAllRepeats) {
		r := c.now.Roles[name]
		counts := c.stays(name) && c.holds(name) && r.Keeps != RetainDedupeKeys
		former := c.formerSink(name)
		stores := former != "" && (r.Writes == WriteAppend || r.Writes == WriteOwnedFile && c.stays(former) && former == name)
		if counts || stores {
			return fmt.Sprintf("%s, so its input would be read again, and role %s would have those lines twice: %s", edit, c.now.written(name), remedy)
		}
	}
	return ""
}

// recuts refuses another cut for an endless tap, since its position holds for one cut only. Of other taps, only the cluster's log knows
// whether they have stopped in the middle of their input.
func (c *revision) recuts(tap string) string {
	was, now := c.was.Roles[tap], c.now.Roles[tap]
	endless := was.Feed != nil && !was.Feed.Suspends && (was.Feed.Kind == window.KindStream || was.Feed.Kind == window.KindFollowed)
	midway := endless && len(was.Inputs) > 0 && c.continues(tap) && slices.Contains(c.progress.Pending, tap)
	if !midway || now.Kind != KindTap || was.Records == now.Records || now.AnyRecords {
		return ""
	}
	return fmt.Sprintf("role %s would have records: %s instead of %s, and begin its input again: write records: %[3]s there", tap, now.Records, was.Records)
}

// losesPosition names the edit after which a tap reads what has been read before, and the remedy. edit is "" if there is none.
func (c *revision) losesPosition(tap string) (edit, remedy string) {
	now := c.now.Roles[tap]
	if key := c.changed(tap, configkey.ResetsPosition); key != "" && c.continues(tap) && c.changed(tap, configkey.ChangesLocation) == "" {
		return fmt.Sprintf("role %s has another %s", tap, key), "undo that edit, rename the role if it now reads only other input"
	}
	var own []string
	if c.stays(tap) {
		own = c.was.Roles[tap].Inputs
	}
	gains := func(read []string) bool { return overlap(read, now.Inputs) && !overlap(read, own) }
	for _, other := range slices.Sorted(maps.Keys(c.was.Roles)) {
		read := c.was.Roles[other].Inputs
		switch {
		case !c.used(other) || !gains(read) || c.stays(other) && overlap(now.Inputs, c.now.Roles[other].Inputs):
		case c.was.Pipeline != c.now.Pipeline:
			return fmt.Sprintf("pipeline %s is now named %s", c.was.Pipeline, c.now.Pipeline), "give it its old name"
		default:
			return fmt.Sprintf("role %s has taken the place of role %s", tap, other), "leave that input to a role named " + other
		}
	}
	for _, gone := range c.was.Retired {
		if gains(gone.Inputs) {
			return fmt.Sprintf("role %s lost its position when it was removed", gone.Role), "keep role " + tap + " from that input"
		}
	}
	return "", ""
}

// dropsAllRepeats reports whether a role continues with the keys of all lines that its taps have read.
func (c *revision) dropsAllRepeats(name string) bool {
	return c.continues(name) && c.now.Roles[name].Keeps == RetainDedupeKeys && !c.now.Roles[name].Forgets && !c.was.Roles[name].Forgets
}

// overlap reports whether two lists of inputs may have one in common. It compares what precedes and follows the wildcards of patterns.
func overlap(a, b []string) bool {
	ends := func(input string) (prefix, suffix string, pattern bool) {
		first := strings.IndexAny(input, "*?[{")
		if first < 0 {
			return input, input, false
		}
		return input[:first], input[strings.LastIndexAny(input, "*?[]{}")+1:], true
	}
	for _, x := range a {
		xPrefix, xSuffix, xPattern := ends(x)
		for _, y := range b {
			yPrefix, ySuffix, yPattern := ends(y)
			begin := xPattern && strings.HasPrefix(yPrefix, xPrefix) || yPattern && strings.HasPrefix(xPrefix, yPrefix)
			end := xPattern && strings.HasSuffix(ySuffix, xSuffix) || yPattern && strings.HasSuffix(xSuffix, ySuffix)
			if x == y || begin && end {
				return true
			}
		}
	}
	return false
}

// retired returns the taps whose positions are gone after the edit, the oldest first.
func (c *revision) retired() []RetiredTap {
	if c.was.Pipeline != c.now.Pipeline {
		return nil
	}
	taps := slices.Clone(c.was.Retired)
	for _, name := range slices.Sorted(maps.Keys(c.was.Roles)) {
		if inputs := c.was.Roles[name].Inputs; len(inputs) > 0 && c.used(name) && !c.stays(name) {
			taps = append(taps, RetiredTap{name, inputs})
		}
	}
	return taps[max(len(taps)-retiredMax, 0):]
}

// leftFiles returns the files that no sink writes any more under its old name, the oldest first.
func (c *revision) leftFiles() []AbandonedFile {
	files := slices.Clone(c.was.LeftFiles)
	for _, name := range slices.Sorted(maps.Keys(c.was.Roles)) {
		was := c.was.Roles[name]
		if left := (AbandonedFile{name, was.Output}); was.Writes == WriteOwnedFile && c.used(name) && !slices.Contains(files, left) {
			files = append(files, left)
		}
	}
	files = slices.DeleteFunc(files, func(f AbandonedFile) bool {
		return c.was.Pipeline != c.now.Pipeline || c.now.Roles[f.Role].Output == f.Output
	})
	return files[max(len(files)-retiredMax, 0):]
}

// beginsFile reports whether a sink would replace its file, if that exists, with the results of only the new input.
func (c *revision) beginsFile(name string) bool {
	now := c.now.Roles[name]
	continues := c.stays(name) && c.was.Roles[name].Output == now.Output || slices.Contains(c.was.LeftFiles, AbandonedFile{name, now.Output})
	return now.Writes == WriteOwnedFile && !continues && c.resumingTap(name) != ""
}

// formerSink returns the role of was that has written to where a sink of now writes; "": none has.
func (c *revision) formerSink(name string) string {
	output := c.now.Roles[name].Output
	wrote := func(role string) bool { return output != "" && c.used(role) && c.was.Roles[role].Output == output }
	if wrote(name) {
		return name
	}
	for _, other := range slices.Sorted(maps.Keys(c.was.Roles)) {
		if wrote(other) {
			return other
		}
	}
	return ""
}

// spoilsOutput refuses a sink that would replace the output of earlier input, or add to it in another format.
func (c *revision) spoilsOutput(name string) string {
	now, former := c.now.Roles[name], c.formerSink(name)
	if former == name && c.stays(name) {
		key := c.changed(name, configkey.ChangesFormat)
		guessed := key == "sink.columns" && c.was.Roles[name].Keys[key] == "" // Naming them is the remedy for rows that do not fit.
		if key != "" && !guessed {
			return fmt.Sprintf("role %s has another %s, and would add to output of the old format: undo that edit, write to another place", name, key)
		}
	}
	for _, left := range c.was.LeftFiles {
		if former == "" && left.Output == now.Output {
			former = left.Role
		}
	}
	if tap := c.resumingTap(name); former != "" && former != name && tap != "" && now.Writes == WriteOwnedFile {
		return fmt.Sprintf("role %s has taken the place of role %s, and would replace its file while role %s continues: name the sink %[2]s",
			name, former, tap)
	}
	return ""
}
