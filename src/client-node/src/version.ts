/** The package version. The API is versioned separately, in the URL path. */
export const version: string = "0.6.0";
