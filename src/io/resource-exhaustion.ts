/** What this machine can run out of: whoever was to be reached, or came, has no part in it. */
export type ResourceExhaustion = 'no-descriptors' | 'no-local-ports' | 'no-memory'

/** By the kernel's name for it, when a connection is opened or accepted. */
export const exhaustionByErrno: Readonly<Record<string, ResourceExhaustion>> = {
  EMFILE: 'no-descriptors',
  ENFILE: 'no-descriptors',
  EADDRNOTAVAIL: 'no-local-ports',
  ENOBUFS: 'no-memory',
  ENOMEM: 'no-memory',
}

interface ExhaustionAdvice {
  readonly because: string
  readonly try: string
}

/** For whoever looks after the machine. */
export const exhaustionAdvice: Readonly<Record<ResourceExhaustion, ExhaustionAdvice>> = {
  'no-descriptors': {
    because: 'too many files are open',
    try: 'raise `ulimit -n` for meshd (`LimitNOFILE=` of a systemd unit)',
  },
  'no-local-ports': {
    because: 'every local port is in use towards a task',
    try: 'run more tasks, or widen `sysctl net.ipv4.ip_local_port_range`',
  },
  'no-memory': {
    because: 'the kernel has no memory for sockets',
    try: 'free memory, or raise `sysctl net.ipv4.tcp_mem`',
  },
}

export const isExhaustion = (cause: string): cause is ResourceExhaustion =>
  Object.hasOwn(exhaustionAdvice, cause)
