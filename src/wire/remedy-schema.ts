import * as z from 'zod'
import type { Remedy } from '#model/remedies.ts'

const word = z.string().max(256)

/**
 * Validates the shape of the remedy beside an error; `wordRemedy` judges its code and its names. A
 * malformed one counts as absent, so that the error itself still arrives.
 */
export const remedySchema: z.ZodCatch<z.ZodOptional<z.ZodType<Remedy>>> = z
  .object({
    code: word,
    names: z.array(word).max(4).exactOptional(),
    traits: z.array(word).max(8).exactOptional(),
  })
  .optional()
  .catch(undefined)
