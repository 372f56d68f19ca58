// Package transaction changes files and runs actions in order, either completely or not at all:
// each step can be undone, a failure undoes the steps before it, and after a power cut the rest can
// be done or everything undone.
//
// To make that possible, everything that needs space is written before anything is changed. A file
// is changed by exchanging it with the new one, which is already beside it; so undoing it needs no
// space, is one system call, and restores the very same file: its bytes, owner, mode and
// attributes.
//
// It knows files and the names of actions, but not their purpose. Only install may import it; it
// imports nothing else of this module.
package transaction

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Errors that callers can distinguish.
var (
	// ErrBusy says that another process is running a transaction.
	ErrBusy = errors.New("another cleave install or uninstall is running")
	// ErrUnfinished says that an earlier transaction was interrupted.
	ErrUnfinished = errors.New("an earlier run was interrupted")
	// ErrChanged says that a file has changed since the plan was made.
	ErrChanged = errors.New("the file has changed")
	// ErrNoWayBack says that a transaction can only be completed.
	ErrNoWayBack = errors.New("the steps that are done can't be undone")
)

// undoTimeout limits undoing one step.
const undoTimeout = 5 * time.Minute

// Step is one step. It has an edit, or actions, or both; the edit is done first, and undone last.
type Step struct {
	// Title describes the step for the user.
	Title string `json:"title"`
	// Edit is a change of a file.
	Edit *Edit `json:"edit,omitempty"`
	// Do are the actions for doing the step, Undo those for undoing it. Each has to be idempotent.
	Do   []Action `json:"do,omitempty"`
	Undo []Action `json:"undo,omitempty"`
}

// UndoTitle describes undoing the step.
func (s Step) UndoTitle() string {
	switch {
	case s.Edit != nil && s.Edit.Before == nil:
		return "delete " + s.Edit.Path
	case s.Edit != nil:
		return "restore " + s.Edit.Path
	case len(s.Do) > 0 && len(s.Undo) > 0:
		return s.Undo[0].String()
	}
	return s.Title // it acts in one direction only, which its title describes
}

// Action is an action other than an edit.
type Action struct {
	// Verb and Args are for the [Performer].
	Verb string   `json:"verb"`
	Args []string `json:"args,omitempty"`
}

// String is for messages.
func (a Action) String() string { return strings.Join(append([]string{a.Verb}, a.Args...), " ") }

// Performer performs actions.
type Performer interface {
	Perform(ctx context.Context, a Action) error
}

// Edit is a change of one file.
type Edit struct {
	// Path is absolute.
	Path string `json:"path"`
	// Before and After are the whole file; nil means that there is none, which differs from an
	// empty one.
	Before *[]byte `json:"before"`
	After  *[]byte `json:"after"`
	// Mode is the mode of a new file; a changed one keeps its owner, mode and attributes.
	Mode uint32 `json:"mode"`
	// Purpose is a word for readers of a finished transaction's record.
	Purpose string `json:"purpose,omitempty"`
	// Old and New are the changed piece of text, if the edit changes only one.
	Old string `json:"old,omitempty"`
	New string `json:"new,omitempty"`
}

// Reversed is the edit that undoes this one.
func (e Edit) Reversed() Edit {
	e.Before, e.After = e.After, e.Before
	e.Old, e.New = e.New, e.Old
	return e
}

// Record is the stored form of a transaction.
type Record struct {
	// Version is the version of the format.
	Version int `json:"version"`
	// Kind is a word, such as install.
	Kind  string `json:"kind"`
	Steps []Step `json:"steps"`
	// Made are the folders that were created for the files, outer ones first.
	Made []string `json:"made,omitempty"`
	// Leave are folders of an earlier transaction that are removed at the end of this one, if they
	// are empty then.
	Leave []string `json:"leave,omitempty"`
	// Note belongs to the caller.
	Note map[string]string `json:"note,omitempty"`
}

const version = 1

// keptNote is the key in a record's note for the number of its first steps that were done by an
// earlier transaction, whose record this one replaces.
const keptNote = "kept"

// Keep puts the steps and folders of an earlier record before those of this one. They are neither
// done again nor undone, and stay in the record for an uninstall.
func (r Record) Keep(earlier []Step, made []string) Record {
	note := map[string]string{keptNote: strconv.Itoa(len(earlier))}
	for key, value := range r.Note {
		if key != keptNote {
			note[key] = value
		}
	}
	r.Steps, r.Made, r.Note = slices.Concat(earlier, r.Steps), slices.Clone(made), note
	return r
}

// Kept is the number of steps from an earlier transaction.
func (r Record) Kept() int {
	n, err := strconv.Atoi(r.Note[keptNote])
	if err != nil {
		return 0
	}
	return min(max(n, 0), len(r.Steps))
}

// becomingNote is the key in a record's note for the steps of [Record.Becoming].
const becomingNote = "becoming"

// Becoming gives a record other steps from the moment at which its transaction is complete.
func (r Record) Becoming(steps []Step) (Record, error) {
	text, err := json.Marshal(steps)
	note := map[string]string{}
	maps.Copy(note, r.Note)
	note[becomingNote] = string(text)
	r.Note = note
	return r, err
}

// completed is the record after its transaction.
func (r Record) completed() (Record, error) {
	text, found := r.Note[becomingNote]
	if !found {
		return r, nil
	}
	r.Steps, r.Note = nil, maps.Clone(r.Note)
	delete(r.Note, becomingNote)
	delete(r.Note, keptNote)
	return r, json.Unmarshal([]byte(text), &r.Steps)
}

// Failure describes how a transaction failed.
type Failure struct {
	// Step is the title of the step that failed, Err why.
	Step string
	Err  error
	// Left are the errors of undoing; none if everything is restored.
	Left []error
}

// Error includes all of it.
func (f *Failure) Error() string {
	text := fmt.Sprintf("%s: %v", f.Step, f.Err)
	if len(f.Left) == 0 {
		return text + "; all files are restored"
	}
	text += "; some steps could not be undone:"
	for _, err := range f.Left {
		text += "\n  " + err.Error()
	}
	return text
}

// Unwrap returns the reason, and the errors of undoing.
func (f *Failure) Unwrap() []error { return append([]error{f.Err}, f.Left...) }

// Transaction is a running transaction. It holds the lock until it is closed.
type Transaction struct {
	store  *store
	record Record
	states []state
	tell   func(string)
	guard  *Guard
	// committed is set by [Transaction.OnlyForward].
	committed func() bool
}

// state is the progress of a step, as a byte in the progress file.
type state byte

const (
	waiting state = '.'
	begun   state = '>'
	done    state = '+'
	undoing state = '<'
	undone  state = '-'
)

// Place is where a transaction works.
type Place struct {
	// Dir is the folder for the lock, the journal and records; created if missing.
	Dir string
	// Root is put before each path of an edit; usually "/".
	Root string
}

// Begin prepares a transaction: it takes the lock, writes the journal, and writes every new file
// beside the one that it will replace. Nothing has changed then. tell gets a line of progress at
// each step.
//
// Errors are ErrBusy, ErrUnfinished, ErrChanged, and system errors, such as that of a full or
// read-only disk.
func Begin(p Place, r Record, tell func(string)) (*Transaction, error) {
	s, err := openStore(p)
	if err != nil {
		return nil, err
	}
	t := &Transaction{store: s, record: r, tell: tell}
	t.record.Version = version
	if err := t.begin(); err != nil {
		return nil, errors.Join(err, s.close())
	}
	return t, nil
}

func (t *Transaction) begin() error {
	switch kind, err := t.store.unfinished(); {
	case err != nil:
		return err
	case kind != "":
		return fmt.Errorf("%s: %w", kind, ErrUnfinished)
	}
	paths := map[string]bool{}
	kept := t.record.Kept()
	for _, s := range t.record.Steps[kept:] {
		if s.Edit == nil {
			continue
		}
		full, err := t.store.at(s.Edit.Path)
		if err != nil {
			return err
		}
		if paths[full] {
			return fmt.Errorf("%s is changed by two steps; only one is possible", s.Edit.Path)
		}
		paths[full] = true
		now, err := t.store.read(s.Edit.Path)
		if err != nil {
			return err
		}
		if !same(now, s.Edit.Before) {
			return fmt.Errorf("%s: %w: run the command again", s.Edit.Path, ErrChanged)
		}
		t.record.Made = append(t.record.Made, t.store.missing(filepath.Dir(s.Edit.Path), t.record.Made)...)
	}
	t.states = append(bytesOf(done, kept), bytesOf(waiting, len(t.record.Steps)-kept)...)
	if err := t.store.writeJournal(t.record, t.states); err != nil {
		return errors.Join(err, t.store.dropJournal())
	}
	if err := t.stage(); err != nil {
		return errors.Join(err, t.clear())
	}
	return nil
}

func bytesOf(s state, n int) []state {
	out := make([]state, n)
	for i := range out {
		out[i] = s
	}
	return out
}

// Resume opens an interrupted transaction; nil if there is none.
func Resume(p Place, tell func(string)) (*Transaction, error) {
	s, err := openStore(p)
	if err != nil {
		return nil, err
	}
	r, states, err := s.readJournal()
	if r != nil {
		err = s.openProgress()
	}
	if err != nil || r == nil {
		return nil, errors.Join(err, s.close())
	}
	return &Transaction{store: s, record: *r, states: states, tell: tell}, nil
}

// Peek reads an interrupted transaction without the lock; nil if there is none. It must not be run, reverted or closed.
func Peek(p Place) (*Transaction, error) {
	r, states, err := (&store{place: p}).readJournal()
	if r == nil {
		return nil, err
	}
	return &Transaction{record: *r, states: states}, nil
}

// Record is what the transaction does.
func (t *Transaction) Record() Record { return t.record }

// Remaining are the steps that are left to complete the transaction, or to revert it. Those that get undone are reversed. A
// transaction that was being undone may go either way unless it is reverted, so both kinds count.
func (t *Transaction) Remaining(revert bool) (out []Step) {
	backward := revert || slices.Contains(t.states, undoing) || slices.Contains(t.states, undone)
	for i := t.record.Kept(); i < len(t.states); i++ {
		s, state := t.record.Steps[i], t.states[i]
		if !revert && state != done {
			out = append(out, s)
		}
		if backward && state != waiting && state != undone {
			s.Title = s.UndoTitle()
			if s.Do, s.Undo = s.Undo, s.Do; s.Edit != nil {
				s.Edit = new(s.Edit.Reversed())
			}
			out = append(out, s)
		}
	}
	return out
}

// Close releases the lock. An unfinished transaction stays unfinished.
func (t *Transaction) Close() error { return t.store.close() }

// stage writes the new files beside the old ones. It checks files that are already there from
// before a power cut.
func (t *Transaction) stage() error {
	for _, dir := range t.record.Made {
		if err := t.store.mkdir(dir); err != nil {
			return err
		}
	}
	for i, s := range t.record.Steps {
		if s.Edit == nil || s.Edit.After == nil || t.states[i] != waiting {
			continue
		}
		now, err := t.store.read(s.Edit.Path)
		if err != nil {
			return err
		}
		if same(now, s.Edit.After) {
			continue // exchanged just before the power cut
		}
		if err := t.store.stage(*s.Edit); err != nil {
			return err
		}
	}
	return nil
}

// Run does the steps. If a step fails, or ctx ends, all steps are undone, and the error is a
// [Failure]. After success keepAs is the name of the record in the folder; empty keeps none. forget
// is the name of a record that is removed just before the journal, except for the steps of [Record.Keep].
func (t *Transaction) Run(ctx context.Context, p Performer, keepAs, forget string) error {
	for i := range t.record.Steps {
		if t.states[i] == undoing || t.states[i] == undone {
			return t.fail(ctx, p, "resume an interrupted run", errors.New("it was being undone"))
		}
	}
	if err := t.stage(); err != nil {
		return t.fail(ctx, p, "prepare the files", err)
	}
	for i, s := range t.record.Steps {
		if err := t.do(ctx, p, i); err != nil {
			return t.fail(ctx, p, s.Title, err)
		}
	}
	return t.finish(keepAs, forget)
}

// Amend writes the record again that [Transaction.Run] has kept under a name: as [ReadRecord] returns it, and with changed steps.
func (t *Transaction) Amend(name string, change func([]Step) []Step) error {
	r, err := t.record.completed()
	if err != nil {
		return err
	}
	r.Steps = change(r.Steps)
	text, err := json.Marshal(r)
	if err == nil {
		err = t.store.write(name, text)
	}
	if err != nil {
		return fmt.Errorf("all steps are done, but their record could not be amended: %w", err)
	}
	return nil
}

// do does a step, unless it is done.
func (t *Transaction) do(ctx context.Context, p Performer, i int) error {
	if t.states[i] == done {
		return nil
	}
	if s := t.record.Steps[i]; s.Edit != nil || len(s.Do) > 0 {
		t.tell(s.Title)
	}
	err := ctx.Err()
	if err == nil {
		err = t.mark(i, begun)
	}
	if err == nil {
		err = t.guarded(ctx, p, i)
	}
	if err == nil {
		err = t.mark(i, done)
	}
	return err
}

// Turn makes [Transaction.Run] do the steps of an interrupted transaction again that were being undone.
func (t *Transaction) Turn() error {
	for i, s := range t.states {
		if s == undoing || s == undone {
			if err := t.mark(i, waiting); err != nil {
				return err
			}
		}
	}
	return nil
}

func (t *Transaction) forward(ctx context.Context, p Performer, s Step) error {
	if s.Edit != nil {
		if err := t.store.apply(*s.Edit); err != nil {
			return err
		}
	}
	for _, a := range s.Do {
		if err := p.Perform(ctx, a); err != nil {
			return err
		}
	}
	return nil
}

func (t *Transaction) fail(ctx context.Context, p Performer, title string, err error) error {
	if t.isCommitted() {
		return fmt.Errorf("%s: %w", title, err)
	}
	t.tell("failed: " + err.Error())
	return &Failure{Step: title, Err: err, Left: t.Revert(ctx, p)}
}

// Revert undoes all steps that were begun, the last first, even when ctx has ended. It returns the
// errors, and continues after each but that of a [Guard].
func (t *Transaction) Revert(ctx context.Context, p Performer) (left []error) {
	if t.isCommitted() {
		return []error{ErrNoWayBack}
	}
	for i := len(t.record.Steps) - 1; i >= t.record.Kept(); i-- {
		if err := t.mayUndo(ctx, i); err != nil {
			if err = errors.Join(err, t.completeNeeded(ctx, p)); !slices.Contains(t.states, undoing) {
				err = errors.Join(err, t.Turn())
			}
			return append(left, err)
		}
		s := t.record.Steps[i]
		if t.states[i] == waiting || t.states[i] == undone {
			continue
		}
		if err := t.mark(i, undoing); err != nil {
			t.tell("can't write the journal: " + err.Error())
		}
		if s.Edit != nil || len(s.Undo) > 0 {
			t.tell("rolling back: " + s.UndoTitle())
		}
		if err := t.backward(ctx, p, s); err != nil {
			left = append(left, err)
			continue
		}
		if err := t.mark(i, undone); err != nil {
			t.tell("can't write the journal: " + err.Error())
		}
	}
	if len(left) > 0 {
		return left // the journal stays, so that the user can try again
	}
	if err := t.clear(); err != nil {
		left = append(left, err)
	}
	return left
}

func (t *Transaction) backward(ctx context.Context, p Performer, s Step) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoTimeout)
	defer cancel()
	for _, a := range s.Undo {
		if err := p.Perform(ctx, a); err != nil {
			return fmt.Errorf("%s: %w", s.UndoTitle(), err)
		}
	}
	if s.Edit != nil {
		if err := t.store.apply(s.Edit.Reversed()); err != nil {
			return fmt.Errorf("%s: %w", s.UndoTitle(), err)
		}
	}
	return nil
}

// mark stores the progress of a step; the progress file already has its full size.
func (t *Transaction) mark(i int, s state) error {
	t.states[i] = s
	return t.store.mark(i, s)
}

// finish removes the files beside the changed ones, and the journal.
func (t *Transaction) finish(keepAs, forget string) error {
	var errs []error
	for _, s := range t.record.Steps[t.record.Kept():] {
		if s.Edit != nil {
			errs = append(errs, t.store.unstage(*s.Edit))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	t.store.rmdirs(t.record.Leave)
	if forget != "" {
		if err := t.store.forget(forget, t.record.Steps[:t.record.Kept()]); err != nil {
			return err
		}
	}
	if keepAs == "" {
		return t.store.dropJournal()
	}
	return t.store.keepJournal(keepAs)
}

// clear removes the prepared files, because everything is restored.
func (t *Transaction) clear() error {
	var errs []error
	for _, s := range t.record.Steps[t.record.Kept():] {
		if s.Edit != nil {
			errs = append(errs, t.store.unstage(*s.Edit))
		}
	}
	t.store.rmdirs(t.record.Made)
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return t.store.dropJournal()
}

// same compares two files' contents; nil is no file.
func same(a, b *[]byte) bool {
	if a == nil || b == nil {
		return a == b
	}
	return bytes.Equal(*a, *b)
}
