package plan

// The rules of Compare for roles with state.

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/internal/configkey"
	"weir/internal/pipefile"
)

// holds reports whether a role of was has state on which later results depend.
func (c *revision) holds(name string) bool {
	switch c.was.Roles[name].Keeps {
	case "":
		return false
	case RetainPeriod:
		return c.used(name) && slices.Contains(c.progress.InFlight, name)
	case RetainUntilEmitted, RetainUntilFinal:
		return c.used(name) && slices.Contains(c.progress.Pending, name)
	}
	return c.used(name)
}

// losesState refuses to drop state that a role of was holds, or to mix it with state of another meaning.
func (c *revision) losesState(name string) string {
	if !c.holds(name) {
		return ""
	}
	was, now, written := c.was.Roles[name], c.now.Roles[name], c.was.written(name)
	if c.stays(name) && now.Kind == was.Kind {
		if key := c.changed(name, configkey.InvalidatesState); key != "" && now.State != was.State {
			return fmt.Sprintf("role %s has another %s, and its state was made with the old one: undo that edit", written, key)
		}
		return ""
	}
	for _, other := range c.names {
		r := c.now.Roles[other]
		if c.was.Pipeline == c.now.Pipeline && !c.stays(other) && r.Kind == was.Kind && r.State == was.State && !c.readsAll(other) {
			return fmt.Sprintf("role %s is now named %s, and would begin without the state that the earlier input has made: give it its old name",
				written, c.now.written(other))
		}
	}
	switch finished := !slices.Contains(c.progress.Pending, name); {
	case finished && (was.Keeps == RetainDedupeKeys || was.Keeps == RetainAllInput):
		return ""
	case was.Keeps == RetainDedupeKeys:
		return fmt.Sprintf("role %s has gone before the end of its input, and may have lines that it has not passed on yet: put it back", written)
	case !c.stays(written):
		return fmt.Sprintf("role %s has gone, and the lines that it has not emitted yet would be lost: put it back", written)
	case was.Kind == KindOperator:
		return fmt.Sprintf("role %s no longer counts an endless input, and its open windows would be lost: undo that edit", written)
	case c.replacesTotal(written) != "": // To end the earlier file would not help.
		return c.replacesTotal(written)
	}
	return fmt.Sprintf("role %s now keeps its state in another way, and the lines that it has not emitted yet would be lost: "+
		"run the earlier file to its end first", written)
}

// movesState refuses an edit after which a role would look for its state in another place. Shards stay as they are if nodes are added.
func (c *revision) movesState(name string) string {
	was, now := c.was.Roles[name], c.now.Roles[name]
	switch {
	case !c.continues(name) || was.Kind != now.Kind:
	case was.Sharded && !now.Sharded:
		return fmt.Sprintf("role %s has its state in shards, and would now look for it in spool files: give it its old nodes and copies", c.now.written(name))
	case !was.Sharded && was.Nodes != now.Nodes && c.holds(name):
		return fmt.Sprintf("role %s has its state on one node, and some keys would go to another: set nodes: %d", c.now.written(name), was.Nodes)
	}
	return ""
}

// replacesTotal refuses a role that would write the result of a part of the input over that of all.
func (c *revision) replacesTotal(name string) string {
	was, now, written := c.was.Roles[name], c.now.Roles[name], c.now.written(name)
	upserts := now.Keeps == RetainAllInput || now.Keeps == RetainUntilFinal || now.Upserts
	total := name + pipefile.TotalSuffix
	wasTotal := now.Keeps == RetainRunningState && c.used(total) && slices.Contains([]Retention{RetainAllInput, RetainUntilFinal}, c.was.Roles[total].Keeps)
	tap := c.resumingTap(name)
	var edit string
	switch {
	case tap == "" || !upserts && !wasTotal:
		return ""
	case wasTotal:
		edit = "now counts an endless input, and begins without its sums"
	case !c.stays(name) || was.Kind != now.Kind:
		edit = "is new"
	case c.addedTap(name) != "":
		tap = c.addedTap(name)
		edit = "has another input"
	case !c.used(name) || was.Keeps == RetainAllInput || was.Keeps == now.Keeps:
		return ""
	case was.Keeps == RetainPeriod || slices.Contains(c.progress.Emitted, name):
		edit = "has not kept the lines of earlier runs"
	default:
		return ""
	}
	return fmt.Sprintf("role %s %s while role %s continues, so an upsert table would get the result of only a part of the input: undo that edit",
		written, edit, tap)
}

// hasOtherWindows reports whether an aggregate now has other windows. It cannot tell which of these overlap those that it has emitted.
func (c *revision) hasOtherWindows(name string) bool {
	total := name + pipefile.TotalSuffix
	if !c.continues(name) || c.was.Roles[total].State == c.now.Roles[total].State {
		return false
	}
	was, now := c.was.Roles[name].Keys, c.now.Roles[name].Keys
	for path := range now {
		if strings.HasPrefix(path, "aggregate.window.") && pipefile.RoleEditEffects()[path] == configkey.InvalidatesState && was[path] != now[path] {
			return true
		}
	}
	return false
}

// rolesAfter returns the roles of the new basis. A dedupe that has missed earlier lines lacks their keys for good.
func (c *revision) rolesAfter() map[string]StoredRole {
	roles := maps.Clone(c.now.Roles)
	for name, r := range roles {
		if r.Keeps == RetainDedupeKeys && (c.addedTap(name) != "" || c.stays(name) && c.was.Roles[name].Forgets) {
			r.Forgets = true
			roles[name] = r
		}
	}
	return roles
}
