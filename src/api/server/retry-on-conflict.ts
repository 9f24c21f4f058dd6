import { ApiError } from './api-error.ts'

const attempts = 10

/**
 * What a call was judged by may change before its write is agreed on; the write then names versions
 * that are gone, and is refused. So the call is judged anew, unless its caller has to know.
 */
export async function againIfOutdated(
  judgeAndWrite: () => Promise<void>,
  isOurs: () => boolean = () => true,
): Promise<void> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await judgeAndWrite()
    } catch (error) {
      if (attempt === attempts || !isOutdated(error) || !isOurs()) throw error
    }
  }
}

const isOutdated = (error: unknown): boolean =>
  error instanceof ApiError && error.complaint.code === 'api/out-of-sequence'
