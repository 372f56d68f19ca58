ready
rest
