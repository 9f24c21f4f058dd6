import { Session, type HeapProfiler } from 'node:inspector/promises'

/** Small enough for thousands of samples, large enough to cost little. */
const samplingInterval = 2048

/** By place in the sources, the bytes of all objects that were made there, garbage included. */
export async function allocationsOf(action: () => Promise<void>): Promise<Map<string, number>> {
  using session = new InspectorSession()
  await session.post('HeapProfiler.startSampling', {
    samplingInterval,
    includeObjectsCollectedByMajorGC: true,
    includeObjectsCollectedByMinorGC: true,
  })
  await action()
  const { profile } = await session.post('HeapProfiler.stopSampling')
  const bytes = new Map<string, number>()
  /** What has no source of its own, as `slice`, is whoever called it. */
  const add = (node: HeapProfiler.SamplingHeapProfileNode, caller: string): void => {
    const { url, functionName, lineNumber } = node.callFrame
    const place = url === '' ? caller : `${url}:${lineNumber + 1} ${functionName}`
    bytes.set(place, (bytes.get(place) ?? 0) + node.selfSize)
    for (const callee of node.children) add(callee, place)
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
