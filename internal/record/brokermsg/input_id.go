package brokermsg

import (
	"fmt"
	"strconv"
)

// HeaderInputID is set by a step that was inserted before a sink while records were in flight. It holds the ID path and
// the body hash of the step's input, under which the sink may have stored that input before the edit.
const HeaderInputID = "weir-input-id"

// FormatInputID returns a value for HeaderInputID.
func FormatInputID(path, sum uint64) string { return fmt.Sprintf("%016x%016x", path, sum) }

// ParseInputID decodes the result of FormatInputID.
func ParseInputID(value string) (path, sum uint64, ok bool) {
	if len(value) != 32 {
		return 0, 0, false
	}
	path, pathErr := strconv.ParseUint(value[:16], 16, 64)
	sum, sumErr := strconv.ParseUint(value[16:], 16, 64)
	return path, sum, pathErr == nil && sumErr == nil
}
