package shell

func sed(c *Command)  { c.doubt("has a script that may keep state across lines") }
func awk(c *Command)  { sed(c) }
func jq(c *Command)   { sed(c) }
func perl(c *Command) { interpreter(c) }
func tr(c *Command)   { c.doubt("may change newlines") }
