package state

import (
	"slices"

	"weir/topology"
)

// Which nodes have the remembered answers of standing pipelines. They are one shard, of a pipeline that is not among the others: it has
// no graph, nobody can remove it, and it never fails. Each node with a data directory is a Host.

const (
	// AnswersName is the name of State.Answers, and of its only role. No file can give it to a pipeline.
	AnswersName = "@answers"

	kindKeepAnswers Kind = "keep_answers"

	// rulesAnswers is the first version of the rules that has State.Answers.
	rulesAnswers = 5
)

// KeepAnswers makes State.Answers, unless it is there. It raises the rules, so all nodes must know NewestRules.
func KeepAnswers() Command { return Command{Version: commandVersion, Kind: kindKeepAnswers} }

// Sharded returns all that may have shards: the pipelines, and Answers.
func (s *State) Sharded() []Pipeline {
	if s.Answers == nil {
		return s.Pipelines
	}
	return append(slices.Clip(s.Pipelines), *s.Answers)
}

// editSharded is editPipeline for one of Sharded.
func (s *State) editSharded(name string) *Pipeline {
	if name != AnswersName || s.Answers == nil {
		return s.editPipeline(name)
	}
	s.Answers = new(*s.Answers)
	return s.Answers
}

// keepAnswers carries out KeepAnswers.
func (s *State) keepAnswers() error {
	if s.Answers == nil {
		role := topology.Role{Name: AnswersName, Kind: topology.KindWhole}
		s.Answers = &Pipeline{Pipeline: topology.Pipeline{Name: AnswersName, Roles: []topology.Role{role}}}
		s.hostAnswers()
	}
	return s.raise(rulesAnswers)
}

// hostAnswers makes the hosts of Answers agree with the roster.
func (s *State) hostAnswers() {
	if s.Answers == nil {
		return
	}
	p := s.editSharded(AnswersName)
	p.Hosts = slices.DeleteFunc(slices.Clone(p.Hosts), func(h Host) bool {
		n, _ := s.Node(h.Node)
		return n.Boot != h.Boot || !n.Disk
	})
	for _, n := range s.Roster {
		_, isHost := p.Host(AnswersName, n.ID)
		if n.Disk && !isHost {
			p.addHost(Host{Role: AnswersName, Node: n.ID, Boot: n.Boot}, s.Index)
		}
	}
}
