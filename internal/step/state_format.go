package step

import "weir/internal/step/dedupe"

// CanUseState reports whether a step with the given StateFormat can continue with state that was stored under another. A
// dedupe converts its keys if only its time limit differs.
func CanUseState(format, storedFormat string) bool {
	current, stored := dedupe.ParseStateFormat(format), dedupe.ParseStateFormat(storedFormat)
	return format == storedFormat || current != nil && stored != nil && current.Key == stored.Key
}
