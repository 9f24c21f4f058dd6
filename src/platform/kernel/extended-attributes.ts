// Reads and writes the extended attributes of a file (xattr(7)), for which Node has no function.
import { assert } from '#mesh/base/assert.ts'
import { lazyNative } from './native.ts'
import { errorName, KernelError, requireSyscalls } from './syscalls.ts'

/** Longest value that is read. ext4 stores all attributes of a file in one block. */
const maxValueBytes = 4096

/** The errors of an attribute that is absent or too long, and of a file system that has none. */
const absentCodes: ReadonlySet<string> = new Set(['ENODATA', 'ERANGE', 'ENOTSUP'])

const getCalls = lazyNative((binder) => binder.bindFunctions('xattr'))

function requireCalls(): NonNullable<ReturnType<typeof getCalls>> {
  const calls = getCalls()
  assert(calls !== null, 'node:ffi is available')
  return calls
}

/**
 * Returns the text of an attribute of an open file or folder, or null if it has none.
 *
 * @throws KernelError
 */
export function readAttribute(fd: number, name: string): string | null {
  const { errno } = requireSyscalls()
  const value = Buffer.alloc(maxValueBytes)
  const length = requireCalls().fgetxattr(fd, Buffer.from(`${name}\0`), value, BigInt(value.length))
  if (length >= 0) return value.toString('utf8', 0, length)

  const code = errno()
  if (absentCodes.has(errorName(code))) return null
  throw new KernelError('fgetxattr', code)
}

/**
 * Sets an attribute of an open file or folder. It does not flush it.
 *
 * @throws KernelError, with the code `ENOTSUP` if the file system has no such attributes.
 */
export function writeAttribute(fd: number, name: string, text: string): void {
  const { errno } = requireSyscalls()
  const value = Buffer.from(text)
  if (requireCalls().fsetxattr(fd, Buffer.from(`${name}\0`), value, BigInt(value.length), 0) < 0) {
    throw new KernelError('fsetxattr', errno())
  }
}
