/** The version of this package; that of the API is in the path. */
export const version: string = "0.2.0";
