package step

import (
	"weir/internal/expr/jq"
	"weir/internal/step/aggregate"
)

// NumberUse returns which fields of its input a step visibly uses as numbers, and whether its output still has them.
func NumberUse(s *Settings) (use jq.NumberUse) {
	switch {
	case s.JQ != "":
		use.KeepsFields = use.Add(s.JQ, false)
	case s.Aggregate != nil:
		if a, err := aggregate.Compile(*s.Aggregate); err == nil {
			return a.NumberUse()
		}
	case s.Lookup != nil:
		use.AddKey(s.Lookup.Match)
		use.KeepsFields, use.Replaced = true, []string{s.Lookup.Into}
	default:
		for _, r := range s.Routes {
			use.Add(r.Filter, false)
		}
		traits := TraitsOf(s)
		use.KeepsFields = traits.Passes || traits.DropsRepeats
	}
	return use
}

// guardNumbers makes the filters of a step fail or warn if they use text as a number or a boolean.
func (c *Config) guardNumbers(p *jq.Program) {
	p.SetWarningLogger(c.Log.With("role", c.Role))
	if c.GetsTextColumns {
		p.CheckTextCells()
	}
}
