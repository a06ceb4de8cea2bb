"""Recognizes the regions, platforms and tenancies in files of prices and of commitments.

AWS spells each of them differently in its API, its console and its price list. The patterns match
text that :func:`squash` has normalized.
"""

import re
import unicodedata

PLATFORM_COLUMN = "(instance)?platform(details)?|os|operatingsystem|productdescription"
TENANCY_COLUMN = "(instance)?tenancy"
CURRENCY_COLUMN = "currency(code)?"

LINUX = re.compile(r"(amazon)?linux(unix|2|2023)?(amazonvpc)?|unix|al2(023)?|bottlerocket|ubuntu")
"""Linux without a license fee. RHEL, SUSE and SQL Server are platforms of their own."""
WINDOWS = re.compile(r"(microsoft)?windows(server)?(20\d\d)?(amazonvpc)?")
SHARED = re.compile(r"default|shared")
DEDICATED = re.compile(r"dedicated(instances?)?")
USD = re.compile(r"usd?|(us)?dollars?")

_REGION = re.compile(r"\b[a-z]{2,4}(-[a-z]+)+-\d+\b")
_REGIONS_BY_PLACE = {
    "virginia": "us-east-1",
    "ohio": "us-east-2",
    "california": "us-west-1",
    "oregon": "us-west-2",
    "govclouduseast": "us-gov-east-1",
    "govclouduswest": "us-gov-west-1",
    "canadacentral": "ca-central-1",
    "calgary": "ca-west-1",
    "mexico": "mx-central-1",
    "paulo": "sa-east-1",
    "ireland": "eu-west-1",
    "london": "eu-west-2",
    "paris": "eu-west-3",
    "frankfurt": "eu-central-1",
    "zurich": "eu-central-2",
    "stockholm": "eu-north-1",
    "milan": "eu-south-1",
    "spain": "eu-south-2",
    "capetown": "af-south-1",
    "telaviv": "il-central-1",
    "bahrain": "me-south-1",
    "uae": "me-central-1",
    "hongkong": "ap-east-1",
    "taipei": "ap-east-2",
    "mumbai": "ap-south-1",
    "hyderabad": "ap-south-2",
    "tokyo": "ap-northeast-1",
    "seoul": "ap-northeast-2",
    "osaka": "ap-northeast-3",
    "singapore": "ap-southeast-1",
    "sydney": "ap-southeast-2",
    "jakarta": "ap-southeast-3",
    "melbourne": "ap-southeast-4",
    "malaysia": "ap-southeast-5",
    "newzealand": "ap-southeast-6",
    "thailand": "ap-southeast-7",
    "beijing": "cn-north-1",
    "ningxia": "cn-northwest-1",
}


def squash(text: str) -> str:
    """Keep only the letters and digits, in lower case."""
    return re.sub(r"[^a-z0-9]", "", unicodedata.normalize("NFKC", text).lower())


def is_usd(currency: str) -> bool:
    return currency == "$" or USD.fullmatch(squash(currency)) is not None


def find_region(text: str) -> str:
    """Return the code of a region such as "eu-west-1" or "Europe (Ireland)", or "" if unknown."""
    if match := _REGION.search(text.lower()):
        return match[0]
    name = squash(text)
    return next((code for place, code in _REGIONS_BY_PLACE.items() if place in name), "")
