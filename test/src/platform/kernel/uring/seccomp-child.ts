/**
 * `seccomp-child.ts SYSCALL ERRNO|kill` installs a seccomp filter and prints the engine choice. The
 * filter fails that system call, as a container's does, or kills the process, as systemd's does.
 */
import { dlopen, getRawPointer } from 'node:ffi'
import { chooseEngine } from '#platform/io/engine.ts'

const [call, action] = process.argv.slice(2)
const { prctl } = dlopen(null, {
  prctl: { return: 'int32', arguments: ['int32', 'uint64', 'uint64', 'uint64', 'uint64'] },
}).functions
const PR_SET_NO_NEW_PRIVS = 38
const PR_SET_SECCOMP = 22
const SECCOMP_MODE_FILTER = 2n

/**
 * Classic BPF: load the call number, compare it, return the action if it matches, or else allow.
 */
const filter = new Uint32Array([
  ...[0x20, 0],
  ...[0x0100_0015, Number(call)],
  ...[0x06, action === 'kill' ? 0x8000_0000 : 0x0005_0000 | Number(action)],
  ...[0x06, 0x7fff_0000],
])
const program = new BigUint64Array([BigInt(filter.length / 2), getRawPointer(filter)])
prctl(PR_SET_NO_NEW_PRIVS, 1n, 0n, 0n, 0n)
const result = prctl(PR_SET_SECCOMP, SECCOMP_MODE_FILTER, getRawPointer(program), 0n, 0n)
if (result !== 0) throw new Error('cannot install the seccomp filter')
console.log(JSON.stringify(chooseEngine('io_uring')))
