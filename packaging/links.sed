# The packages have only one page of docs/, so its links to other files have to lead to the repository.
s,]\(\.\./,](https://github.com/cleave-cri/cleave/blob/main/,g
s,]\(([^#:)][^:)]*)\),](https://github.com/cleave-cri/cleave/blob/main/docs/\1),g
