package garbage

import "time"

// MessageAge is how old a termination message has to be before it is deleted as a leftover
// (GAP-45). The kubelet creates one before its container, which then has long been created.
const MessageAge = 10 * time.Minute
