package responsecache

import (
	"fmt"
	"hash/crc32"
	"strconv"
	"strings"
)

// With output: merge, a role appends the fields of a response to those of its input. The input can therefore be restored from
// the output and a short marker, unless the response has changed one of its fields. A replay of a later role's dead
// letter uses that to request a new response.

// InputMarkerSuffix extends the name of the header that has a role's Entry to that of the header with its input marker.
const InputMarkerSuffix = ".input"

// InputMarker returns the length and the checksum of a JSON object, which must be encoded as a merge encodes it.
func InputMarker(input []byte) string {
	return fmt.Sprintf("%d-%08x", len(input), crc32.ChecksumIEEE(input))
}

// RestoreInput returns the object that marker describes, if merged starts with its fields.
func RestoreInput(merged []byte, marker string) (input []byte, ok bool) {
	digits, _, _ := strings.Cut(marker, "-")
	size, err := strconv.Atoi(digits)
	if err != nil || size < 1 || size > len(merged) {
		return nil, false
	}
	input = append(merged[:size-1:size-1], '}')
	return input, InputMarker(input) == marker
}
