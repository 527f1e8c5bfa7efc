// Command node is identical to cmd/weir. Prefer that one, since it installs under the name that the documentation
// uses.
package main

import "weir/internal/cli"

func main() { cli.Main() }
