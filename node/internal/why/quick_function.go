package why

import (
	"strings"
	"time"
)

// maxQuickCall is the time per record up to which passing a document costs about as much as the function that gets it.
const maxQuickCall = 500 * time.Microsecond

// adviseQuickFunction returns the advice for a quick function that gets single lines, with a leading space, or "".
func (p *pipelineLoad) adviseQuickFunction(r *roleLoad) string {
	function, isFunction := find(r.instances, func(inst roleInstance) bool { return inst.after.IsFunction })
	if !isFunction || r.records == 0 || r.timePerRecord() > maxQuickCall {
		return ""
	}
	var remedies []string
	if tap, ok := p.findLineTap(r); ok && r.Settings["idempotent"] != "false" {
		remedies = append(remedies, "records: block on "+tap.Name+" sends many at a time")
	}
	if r.Settings["output"] == "merge" && !function.after.HasBody {
		remedies = append(remedies, "body on "+r.Name+" sends only the fields that it reads")
	}
	if remedies == nil {
		return ""
	}
	return " Its function is quick, so passing the documents takes most of the time: " + strings.Join(remedies, ", and ") + "."
}
