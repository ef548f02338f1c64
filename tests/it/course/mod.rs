//! The steps of the course chapter, and the grading of students' nodes.

mod grade;
mod walkthrough;
