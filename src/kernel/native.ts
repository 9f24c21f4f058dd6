import type { CallbackFunctionFromSignature, DynamicLibrary, DynamicLibraryResult } from 'node:ffi'
import { nativeCallbacks, nativeFunctions } from './native-table.ts'

type Ffi = typeof import('node:ffi')
type FunctionTable = typeof nativeFunctions
type CallbackTable = typeof nativeCallbacks

/** What the tables name, bound for this thread: callbacks and errno are the thread's own. */
export class Native {
  /** To read and write where an address leads. */
  readonly memory: Ffi
  /** What OpenSSL calls goes when this does. */
  readonly #own: DynamicLibrary

  constructor(ffi: Ffi) {
    this.memory = ffi
    this.#own = ffi.dlopen(null).lib
  }

  functionsOf<Whose extends keyof FunctionTable>(
    whose: Whose,
  ): DynamicLibraryResult<FunctionTable[Whose]>['functions'] {
    return this.memory.dlopen(null, nativeFunctions[whose]).functions
  }

  /** The memory itself, no copy: good for as long as its owner keeps it. */
  readonly view = (address: bigint, length: number): ArrayBuffer =>
    this.memory.toArrayBuffer(address, length, false)

  callback<Name extends keyof CallbackTable>(
    name: Name,
    run: CallbackFunctionFromSignature<CallbackTable[Name]>,
  ): bigint {
    return this.#own.registerCallback(nativeCallbacks[name], run)
  }
}

let bound: Native | null = null

/** Made once a thread; null where Node has no `node:ffi`. */
export function native<Made>(make: (from: Native) => Made): () => Made | null {
  let made: Made | null = null
  return () => {
    const ffi = process.getBuiltinModule('node:ffi') as Ffi | undefined
    if (ffi === undefined) return null
    bound ??= new Native(ffi)
    made ??= make(bound)
    return made
  }
}
