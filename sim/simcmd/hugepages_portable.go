//go:build !linux || portable

package simcmd

// useHugePages does nothing, because only Linux lets a process request transparent huge pages.
func useHugePages() {}
