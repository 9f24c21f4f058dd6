import { Session, type HeapProfiler } from 'node:inspector/promises'

/** Small enough for thousands of samples, large enough to cost little. */
const samplingInterval = 2048

/**
 * Samples the heap during `action`. Returns the bytes allocated per source location, including
 * garbage.
 */
export async function sampleAllocations(action: () => Promise<void>): Promise<Map<string, number>> {
  using session = new InspectorSession()
  await session.post('HeapProfiler.startSampling', {
    samplingInterval,
    includeObjectsCollectedByMajorGC: true,
    includeObjectsCollectedByMinorGC: true,
  })
  await action()
  const { profile } = await session.post('HeapProfiler.stopSampling')
  const bytes = new Map<string, number>()
  /** A built-in function such as `slice` has no source location, so it counts for its caller. */
  const add = (node: HeapProfiler.SamplingHeapProfileNode, caller: string): void => {
    const { url, functionName, lineNumber } = node.callFrame
    const location = url === '' ? caller : `${url}:${lineNumber + 1} ${functionName}`
    bytes.set(location, (bytes.get(location) ?? 0) + node.selfSize)
    for (const callee of node.children) add(callee, location)
  }
  add(profile.head, '')
  return bytes
}

class InspectorSession extends Session implements Disposable {
  constructor() {
    super()
    this.connect()
  }

  [Symbol.dispose](): void {
    this.disconnect()
  }
}
