import { pathWithSbin, runProgram } from '#platform/runtime/run-program.ts'

/** The programs that set up overlay networks, with the Debian package of each. */
export const hostPrograms = { nft: 'nftables', conntrack: 'conntrack', ip: 'iproute2' } as const

/** The outcome of a program. */
export interface CommandResult {
  readonly output: string
  /** The start of its error output, on one line. Null if it exited with 0. */
  readonly error: string | null
}

/** Runs a program with `input` on its standard input. Never rejects. */
export type RunCommand = (
  program: keyof typeof hostPrograms | 'iptables' | 'ip6tables' | 'iptables-legacy' | 'busctl',
  args: readonly string[],
  input?: string,
) => Promise<CommandResult>

const timeoutMs = 30_000
/** The most output that is kept of a program. Further output is discarded. */
const maxOutputLength = 16 * 1024 * 1024
const maxErrorLength = 300
/**
 * The longest nft script that is passed as an argument. That needs three programs less than a pipe.
 * It is well below the kernel's `MAX_ARG_STRLEN`.
 */
const maxArgumentLength = 64 * 1024

/**
 * Wraps a command in a shell that feeds its standard input through a pipe. Node gives a child a
 * socket as its standard input, which nft before 1.0.2 cannot open and 1.0.9 refuses. A pipe works
 * with every version and, unlike a file, on a full disk. Killing the shell would not end the
 * command, so it has a timeout of its own.
 */
const behindPipe = (command: readonly string[]): string[] => [
  'sh',
  '-c',
  `cat | timeout -s KILL ${timeoutMs / 1000} "$@"`,
  'sh',
  ...command,
]

/** The `RunCommand` of this machine. A program is killed after 30 s. */
export const runCommand: RunCommand = async (program, args, input) => {
  const fitsArgument = program === 'nft' && input && input.length < maxArgumentLength
  if (fitsArgument) return runCommand(program, [input])
  const command = [program, ...args]
  const [file = '', ...rest] = program === 'nft' && input ? behindPipe(command) : command
  let output = ''
  const { code, ending, errors } = await runProgram(file, rest, {
    isBrief: true,
    env: { PATH: pathWithSbin() },
    timeoutMs,
    input: input ? [input] : [],
    output(chunk) {
      if (output.length < maxOutputLength) output += chunk.toString('latin1')
    },
  })
  const reason = errors.replaceAll(/[\s^]+/g, ' ').trim() || ending
  return { output, error: code === 0 ? null : `${program}: ${reason.slice(0, maxErrorLength)}` }
}
