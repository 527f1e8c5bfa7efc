//go:build !linux || portable

package platform

// TakeSlot finds no slot free. Slots only ration large pipes, which only Linux has.
func TakeSlot(string, int) (release func()) { return nil }
