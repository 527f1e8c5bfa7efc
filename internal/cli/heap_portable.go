//go:build !linux || portable

package cli

// useHugePages does nothing: only Linux takes such advice.
func useHugePages() {}
