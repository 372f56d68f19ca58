package sim

// messagesPerScan is how many termination messages cleave deletes in a period of runtimeScan.
const messagesPerScan = 40_000

// leaveMessages creates a new pod's old termination messages.
func (n *node) leaveMessages(p *pod) {
	p.messages.on = n.nodefs()
	for i := range p.spec.Containers {
		if many := p.spec.Containers[i].Messages; many > 0 {
			_, got, _ := n.nodefs().take(0, many)
			p.messages.inodes += got
		}
	}
}

func (n *node) dropMessages(p *pod, many int64) {
	if many > 0 {
		p.messages.on.give(n.now, 0, many)
		p.messages.inodes -= many
	}
}

// sweepMessages deletes termination messages, if cleave is to delete leftovers.
func (n *node) sweepMessages() {
	if n.cleave == nil || !n.world.Cleave.Leftovers || n.now == 0 || n.cleaveAway() || n.faulty(ContainersStay, "") {
		return
	}
	left := int64(messagesPerScan)
	for _, p := range n.pods {
		many := min(left, p.messages.inodes)
		n.dropMessages(p, many)
		left -= many
	}
}
