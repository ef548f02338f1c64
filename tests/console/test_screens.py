"""Every screen works for people with other eyes, hands and devices."""

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import expect
from support import WIDE
from testkit import eventually

SCREENS = ["overview", "cluster", "keys/config%2Flimits", "operate", "lab"]
PHONE = {"width": 390, "height": 844}
SERIOUS = ["serious", "critical"]

# What the Tab key must reach.
REACHABLE = """() => [...document.querySelectorAll("a[href], button, input, select, textarea, summary, [tabindex='0']")]
    .filter(one => one.checkVisibility({ visibilityProperty: true }) && !one.disabled && !one.matches(".skip")).length"""
# Moves on, and tells whether the place can be seen.
FOCUSED = """() => {
    const one = document.activeElement;
    if (one === document.body || one.seen) return null;
    one.seen = true;
    const { outlineStyle, outlineWidth } = getComputedStyle(one);
    return { name: one.outerHTML.slice(0, 100), isVisible: outlineStyle !== "none" && parseFloat(outlineWidth) > 0 };
}"""


@pytest.fixture(params=SCREENS, ids=lambda screen: screen.split("/")[0])
def page(page, cluster, request):
    """Each screen with something on it."""
    cluster.put("config/limits", {"max": 10, "a name without any place to break it": "x" * 200})
    cluster.put("config/limits", {"max": 12, "a name without any place to break it": "x" * 200})
    page.goto(f"{cluster.url}/#{request.param}")
    expect(page.get_by_role("link", name="Lab")).to_be_visible()
    if request.param.startswith("keys"):
        page.get_by_text("History: ").click()
        expect(page.locator(".diff").first).to_be_visible()
    return page


def test_it_can_be_read_in_each_size_and_colour(page):
    for colours in ["light", "dark"]:
        page.emulate_media(color_scheme=colours, reduced_motion="reduce")
        for size in [WIDE, PHONE]:
            page.set_viewport_size(size)
            eventually(lambda: page.evaluate("document.documentElement.scrollWidth <= innerWidth"))
            found = Axe().run(page).response["violations"]
            serious = [one for one in found if one["impact"] in SERIOUS]
            assert not serious, f"{colours}, {size['width']} wide"


def test_the_keyboard_reaches_everything(page):
    # The link before all others.
    page.locator(".skip").focus()
    reached = []
    while True:
        page.keyboard.press("Tab")
        if not (one := page.evaluate(FOCUSED)):
            break
        reached.append(one)
    assert [one["name"] for one in reached if not one["isVisible"]] == []
    assert len(reached) >= page.evaluate(REACHABLE)
