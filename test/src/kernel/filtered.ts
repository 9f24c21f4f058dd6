/**
 * `filtered.ts CALL ERRNO|kill`: says which engine the ingress takes where a seccomp filter answers the
 * call of that number so: with an error as a container's does, or with death as systemd's.
 */
import { dlopen, getRawPointer } from 'node:ffi'
import { chooseEngine } from '../../../src/io/engine.ts'

const [call, answer] = process.argv.slice(2)
const { prctl } = dlopen(null, {
  prctl: { return: 'int32', arguments: ['int32', 'uint64', 'uint64', 'uint64', 'uint64'] },
}).functions
const [noNewPrivileges, setSeccomp, filterMode] = [38, 22, 2n]

/** The call's number; is it that one? Then the answer; else go on. */
const filter = new Uint32Array([
  ...[0x20, 0],
  ...[0x0100_0015, Number(call)],
  ...[0x06, answer === 'kill' ? 0x8000_0000 : 0x0005_0000 | Number(answer)],
  ...[0x06, 0x7fff_0000],
])
const program = new BigUint64Array([BigInt(filter.length / 2), getRawPointer(filter)])
prctl(noNewPrivileges, 1n, 0n, 0n, 0n)
const result = prctl(setSeccomp, filterMode, getRawPointer(program), 0n, 0n)
if (result !== 0) throw new Error('no filter')
console.log(JSON.stringify(chooseEngine('io_uring')))
