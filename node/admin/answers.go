package admin

// This file is the nodes' part of weir apply --forget.

import (
	"context"
	"encoding/hex"

	"weir/node/api"
	"weir/node/runner"
)

type forgetAnswersRequest struct {
	Pipeline string `path:"pipeline"`
	Role     string `query:"role" required:"true"`
	Decider  string `query:"decider" pattern:"^([0-9a-f]{32})?$" doc:"a digest of the role's program, whose answers go too, in case the role was renamed"`
}

func (a *Admin) forgetAnswers(ctx context.Context, in *forgetAnswersRequest) (*api.Answer[struct{}], error) {
	var deciders [][16]byte
	if digest, _ := hex.DecodeString(in.Decider); len(digest) == 16 {
		deciders = append(deciders, [16]byte(digest))
	}
	ctx, cancel := context.WithTimeout(ctx, forgetWait)
	defer cancel()
	if err := a.cfg.Runner.ForgetAnswers(ctx, runner.Key{Pipeline: in.Pipeline, Role: in.Role}, deciders...); err != nil {
		return nil, api.Conflict.Errorf("the answers of role %s are not forgotten, since their store does not answer: %v", in.Role, err)
	}
	return api.Reply(struct{}{}, nil)
}
