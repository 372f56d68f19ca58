package cluster_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/cleave-cri/cleave/internal/assessment/episode"
	"github.com/cleave-cri/cleave/internal/assessment/episode/account"
)

// asker is who asks why a pod went, and when.
type asker string

const (
	rootSoon      asker = "root"
	ownerSoon     asker = "owner"
	rootTooLate   asker = "root, after the cause was deleted"
	rootLater     asker = "root, deleted pods forgotten"
	ownerLater    asker = "owner, deleted pods forgotten"
	ownerNodeGone asker = "owner, node just deleted"
)

func (a asker) isOwner() bool { return strings.HasPrefix(string(a), string(ownerSoon)) }

// answerCount counts answers. Only evictions for disks have a role.
type answerCount struct {
	asked, rule, someLimit                   int
	roles, right, undecided, excused, blamed int
	// named and doubted count the causes and the bystanders that are called suspects.
	named, doubted int
}

type answerCounts struct {
	mu sync.Mutex
	by map[asker]*answerCount // guarded by mu
}

// add counts an answer, and says what is wrong with it if that must never be.
func (all *answerCounts) add(who asker, is truth, got account.Account) (fault string) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.by == nil {
		all.by = map[asker]*answerCount{rootSoon: {}, ownerSoon: {}, rootTooLate: {}, rootLater: {}, ownerLater: {}, ownerNodeGone: {}}
	}
	s := all.by[who]
	switch s.asked++; {
	case got.Rule == is.rule:
		s.rule++
	case got.Rule == episode.SomeLimit && is.rule.OfLimit() && who == rootLater: // the journal has no more
		s.someLimit++
	default:
		fault = fmt.Sprintf("the rule is %s, not %s", is.rule, got.Rule)
	}
	if is.role == "" {
		return fault
	}
	switch s.roles++; got.Role {
	case is.role:
		s.right++
	case episode.Cause:
		s.blamed++
		fault = "a bystander is blamed"
	case episode.Suspect:
		if is.role == episode.Cause {
			s.named++
		} else {
			s.doubted++
		}
	case episode.Bystander:
		s.excused++
	default:
		s.undecided++
	}
	return fault
}

// check wants at least 30 evictions for disks, and of root's answers nine in ten right, or right under the condition that they name.
func (all *answerCounts) check(t *testing.T) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if s := all.by[rootSoon]; s.roles < 30 || 10*(s.right+s.named) < 9*s.roles {
		t.Errorf("root has %d of %d roles right", s.right+s.named, s.roles)
	}
}

// String is a table in Markdown.
func (all *answerCounts) String() string {
	all.mu.Lock()
	defer all.mu.Unlock()
	out := "| who asks | rule right | only \"a limit\" | role right | cause a suspect | undecided | cause excused | bystander a suspect | bystander blamed |\n" + strings.Repeat("| --- ", 9) + "|\n"
	for _, who := range []asker{rootSoon, ownerSoon, rootTooLate, rootLater, ownerLater, ownerNodeGone} {
		if s := all.by[who]; s != nil {
			out += fmt.Sprintf("| %s | %d of %d | %d | %d of %d | %d | %d | %d | %d | %d |\n", who, s.rule, s.asked, s.someLimit, s.right, s.roles, s.named, s.undecided, s.excused, s.doubted, s.blamed)
		}
	}
	return out
}
